{{- /*
While restore.args is set, no member runs. A value that is left behind therefore cannot overwrite a running cluster.

Helm changes nothing unless the first two of these Jobs succeed:
  restore-read   reads a backup that is in a claim. Without it, a bad one would show only as a timeout of the next Job.
  restore-check  is a dry run of the last Job, under the same scheduling constraints.
  restore        replaces the data in the first member's volume, after the members have stopped.
The last two fetch a backup that is in a claim from restore-source.yaml.
*/ -}}
{{- $name := include "detcd.name" . }}
{{- if include "detcd.isRestoring" . }}
{{- if .Release.IsInstall }}
{{- fail "restore.args needs the members' volumes; install the chart without it first" }}
{{- end }}
{{- $hasClaim := not (empty .Values.restore.claimName) }}
{{- range $job := concat (ternary (list "restore-read") list $hasClaim) (list "restore-check" "restore") }}
{{- $isDryRun := ne $job "restore" }}
{{- $fetches := and $hasClaim (ne $job "restore-read") }}
{{- with $ }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ $job }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
    app.kubernetes.io/component: restore
  annotations:
    helm.sh/hook: {{ ternary "pre-upgrade" "post-upgrade" $isDryRun }}
    helm.sh/hook-weight: {{ ternary "2" "3" (eq $job "restore-read") | quote }}
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # The restore fails until the members have stopped.
  backoffLimit: {{ ternary 0 3 $isDryRun }}
  # A fetch waits for its source without a limit.
  activeDeadlineSeconds: {{ .Values.restore.deadlineSeconds | default 3600 | int }}
  # Even a finished pod keeps its claims from being deleted.
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        {{- include "detcd.labels" . | nindent 8 }}
        app.kubernetes.io/component: restore
    spec:
      restartPolicy: Never
      {{- include "detcd.restore.pod" . | nindent 6 }}
      {{- if eq $job "restore-read" }}
      # The source has the claim attached to its node.
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "detcd.restore.sourceSelector" . | nindent 18 }}
      {{- end }}
      {{- if $fetches }}
      initContainers:
        - name: fetch
          {{- include "detcd.restore.container" . | nindent 10 }}
          command:
            - /usr/local/bin/detcd
            - ctl
            - --endpoints=https://{{ $name }}-restore-source.{{ .Release.Namespace }}.svc:2379
            - --cacert=/etc/detcd/source/ca.crt
            - --cert=/etc/detcd/source/tls.crt
            - --key=/etc/detcd/source/tls.key
            - --dial-timeout=10s
            - snapshot
            - save
            - /tmp/backup.db
          volumeMounts:
            - name: tmp
              mountPath: /tmp
            - name: source-tls
              mountPath: /etc/detcd/source
              readOnly: true
      {{- end }}
      containers:
        - name: restore
          {{- include "detcd.restore.container" . | nindent 10 }}
          command: [/usr/local/bin/detcd, recover, restore]
          args:
            {{- if $fetches }}
            {{- prepend (include "detcd.restore.args" . | fromJson).member "/tmp/backup.db" | toYaml | nindent 12 }}
            {{- else }}
            {{- toYaml .Values.restore.args | nindent 12 }}
            {{- end }}
            {{- if $isDryRun }}
            - --dry-run
            # The members are still running.
            - --force
            {{- end }}
            - --
            {{- include "detcd.flags" . | nindent 12 }}
          env:
            - name: POD_NAME
              value: {{ $name }}-0
            - name: INITIAL_CLUSTER
              value: {{ include "detcd.initialCluster" . | quote }}
            - name: INITIAL_CLUSTER_STATE
              value: {{ .Values.initialClusterState }}
          {{- if not $fetches }}
          {{- include "detcd.restore.credentials" . | indent 10 }}
          {{- end }}
          volumeMounts:
            {{- include "detcd.volumeMounts" . | nindent 12 }}
            {{- if not $fetches }}
            {{- include "detcd.restore.backupMounts" . | indent 12 }}
            {{- end }}
      volumes:
        {{- include "detcd.volumes" . | nindent 8 }}
        {{- if $isDryRun }}
        - name: data
          emptyDir: {}
        {{- end }}
        {{- if ne $job "restore-read" }}
        {{- /* The check does not mount this volume, which is in use. Listing it is enough for the scheduler. */}}
        - name: {{ ternary "unmounted" "data" $isDryRun }}
          persistentVolumeClaim:
            claimName: data-{{ $name }}-0
        {{- end }}
        {{- if $fetches }}
        - name: source-tls
          secret:
            secretName: {{ $name }}-restore-source
            defaultMode: 0440
        {{- else }}
        {{- include "detcd.restore.backupVolumes" . | indent 8 }}
        {{- end }}
{{- end }}
{{- end }}
{{- else if dig "metadata" "annotations" "detcd/restoring" "" (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}
{{- range untilStep 1 (int .Values.replicaCount) 1 }}
{{- $claim := printf "data-%s-%d" $name . }}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim }}
{{- fail (printf "the claim %s holds the cluster from before the restore; delete it if the restore has succeeded, or else run helm rollback" $claim) }}
{{- end }}
{{- end }}
{{- end }}
