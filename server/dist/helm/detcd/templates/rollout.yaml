{{- /*
The Job "rollout" restarts outdated members after an upgrade: broken ones first, and a ready one only while all are ready.

The Job "prepare" runs once, before the upgrade of a StatefulSet that still has the RollingUpdate strategy. Server-side apply cannot remove
that strategy's defaults. Its access rights must exist before the upgrade, so they are hooks too.
*/ -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "detcd.name" .) }}
{{- $isRolling := eq (dig "spec" "updateStrategy" "type" "" $installed) "RollingUpdate" }}
{{- $pods := list }}
{{- range until (int .Values.replicaCount) }}
{{- $pods = append $pods (printf "%s-%d" (include "detcd.name" $) .) }}
{{- end }}
{{- if include "detcd.isRestoring" . }}
{{- else if include "detcd.hasRollout" . }}
{{- range $prepares := uniq (list false $isRolling) }}
{{- with $ }}
{{- $name := printf "%s-%s" (include "detcd.name" .) (ternary "prepare" "rollout" $prepares) }}
{{- $hook := dict "helm.sh/hook" (ternary "pre-upgrade" "post-upgrade,post-rollback" $prepares) "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $job := merge (dict "helm.sh/hook-weight" "1") $hook }}
{{- $access := ternary $hook dict $prepares }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
  annotations: {{ toJson $access }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
  annotations: {{ toJson $access }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ include "detcd.name" . }}]
    verbs: [{{ ternary "patch" "get" $prepares }}]
  - apiGroups: [""]
    resources: [pods]
    resourceNames: {{ toJson $pods }}
    verbs: [get, delete]
  - apiGroups: [""]
    resources: [pods/eviction]
    resourceNames: {{ toJson $pods }}
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
  annotations: {{ toJson $access }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .Release.Namespace }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
  annotations: {{ toJson $job }}
spec:
  activeDeadlineSeconds: {{ .Values.rolloutDeadlineSeconds | default 1800 | int }}
  template:
    metadata:
      labels:
        {{- include "detcd.labels" . | nindent 8 }}
        app.kubernetes.io/component: rollout
    spec:
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      enableServiceLinks: false
      # A new hook must not overlap with the one that it replaces.
      terminationGracePeriodSeconds: 0
      {{- with pick .Values "imagePullSecrets" "nodeSelector" "tolerations" }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      containers:
        - name: rollout
          image: {{ include "detcd.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/usr/local/bin/detcd, util, rollout, {{ if $prepares }}--prepare, {{ end }}{{ include "detcd.name" . }}]
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {cpu: 200m, memory: 128Mi}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
{{- end }}
{{- end }}
{{- else if $isRolling }}
{{- fail (printf `with automaticRollout=false, first run: kubectl patch statefulset %s -n %s -p '{"spec":{"updateStrategy":{"type":"OnDelete","rollingUpdate":null}}}'` (include "detcd.name" .) .Release.Namespace) }}
{{- end }}
