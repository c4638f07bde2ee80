{{- /*
Helm's --wait takes a StatefulSet with the OnDelete strategy for ready at once. It waits for this Deployment, whose pod is never ready and scales
it to 0 once the cluster serves. A hook would also block an installation without --wait. The first upgrade removes these objects.
Images of 0.1.0 lack the flag.
*/ -}}
{{- if and .Release.IsInstall (include "detcd.hasRollout" .) (not (regexMatch `^v?0\.1\.0` (toString .Values.image.tag))) }}
{{- $name := printf "%s-install" (include "detcd.name" .) }}
{{- $selector := dict "app.kubernetes.io/name" .Chart.Name "app.kubernetes.io/instance" .Release.Name "app.kubernetes.io/component" "install" | toYaml }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ include "detcd.name" . }}]
    verbs: [get]
  - apiGroups: [apps]
    resources: [deployments/scale]
    resourceNames: [{{ $name }}]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .Release.Namespace }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
# Without `replicas`, which tools that correct drift would set back to 1.
spec:
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $selector | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      readinessGates:
        - conditionType: detcd/never
      enableServiceLinks: false
      terminationGracePeriodSeconds: 0
      {{- with pick .Values "imagePullSecrets" "nodeSelector" "tolerations" }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      containers:
        - name: wait
          image: {{ include "detcd.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/usr/local/bin/detcd, util, rollout, --release-gate={{ $name }}, {{ include "detcd.name" . }}]
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {cpu: 200m, memory: 128Mi}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
{{- end }}
