{{- /*
While restore.args is set, no member runs, and this Job restores the first member's volume. A value that is left behind therefore
cannot overwrite a running cluster.
*/ -}}
{{- $name := include "detcd.name" . }}
{{- if include "detcd.isRestoring" . }}
{{- if .Release.IsInstall }}
{{- fail "restore.args needs the members' volumes; install the chart without it first" }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-restore
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  # The command fails until the members have stopped.
  backoffLimit: 3
  template:
    metadata:
      labels:
        {{- include "detcd.labels" . | nindent 8 }}
        app.kubernetes.io/component: restore
    spec:
      restartPolicy: Never
      {{- with (.Values.backup.continuous | default dict).serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with pick .Values "imagePullSecrets" "nodeSelector" "tolerations" }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      containers:
        - name: restore
          image: {{ include "detcd.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/usr/local/bin/detcd, recover, restore]
          args:
            {{- toYaml .Values.restore.args | nindent 12 }}
            - --
            {{- include "detcd.flags" . | nindent 12 }}
          env:
            - name: POD_NAME
              value: {{ $name }}-0
            - name: INITIAL_CLUSTER
              value: {{ include "detcd.initialCluster" . | quote }}
            - name: INITIAL_CLUSTER_STATE
              value: {{ .Values.initialClusterState }}
          {{- with (.Values.backup.continuous | default dict).s3SecretName }}
          envFrom:
            - secretRef:
                name: {{ . }}
          {{- end }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          volumeMounts:
            {{- include "detcd.volumeMounts" . | nindent 12 }}
            {{- if .Values.restore.claimName }}
            - name: backups
              mountPath: /backups
              readOnly: true
            {{- end }}
            {{- if .Values.restore.identitySecretName }}
            - name: identity
              mountPath: /etc/detcd/identity
              readOnly: true
            {{- end }}
      volumes:
        {{- include "detcd.volumes" . | nindent 8 }}
        - name: data
          persistentVolumeClaim:
            claimName: data-{{ $name }}-0
        {{- with .Values.restore.claimName }}
        - name: backups
          persistentVolumeClaim:
            claimName: {{ . }}
        {{- end }}
        {{- with .Values.restore.identitySecretName }}
        - name: identity
          secret:
            secretName: {{ . }}
            defaultMode: 0440
        {{- end }}
{{- else if dig "metadata" "annotations" "detcd/restoring" "" (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}
{{- range untilStep 1 (int .Values.replicaCount) 1 }}
{{- $claim := printf "data-%s-%d" $name . }}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim }}
{{- fail (printf "the claim %s holds the cluster from before the restore; delete it if the restore has succeeded, or else run helm rollback" $claim) }}
{{- end }}
{{- end }}
{{- end }}
