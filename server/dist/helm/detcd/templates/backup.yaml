{{- if .Values.backup.enabled }}
{{- $name := printf "%s-backup" (include "detcd.name" .) -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
  annotations:
    # Keep the backups when the release is uninstalled.
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backup.storageClass }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.backup.size }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  {{- if include "detcd.isRestoring" . }}
  # A job would remove old backups.
  suspend: true
  {{- end }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      # With Forbid, a job that never ends would block all later ones.
      activeDeadlineSeconds: {{ .Values.backup.deadlineSeconds | default 3000 | int }}
      template:
        metadata:
          labels:
            {{- include "detcd.labels" . | nindent 12 }}
            app.kubernetes.io/component: backup
        spec:
          restartPolicy: OnFailure
          automountServiceAccountToken: false
          enableServiceLinks: false
          {{- with .Values.imagePullSecrets }}
          imagePullSecrets:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            {{- toYaml .Values.podSecurityContext | nindent 12 }}
          {{- with .Values.nodeSelector }}
          nodeSelector:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.tolerations }}
          tolerations:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          # A snapshot gets the suffix .db only after it is verified, and the newest .db file is never removed.
          initContainers:
            - name: free-space
              image: {{ .Values.backup.shellImage }}
              # Frees a quarter of the volume, or twice the newest backup if that is more.
              command:
                - sh
                - -ec
                - |
                  cd /backups
                  rm -f {{ $name }}-*.new {{ $name }}-*.part
                  for oldest in $(ls -tr {{ $name }}-*.db 2>/dev/null | sed '$d'); do
                    newest_kib=$(du -k "$(ls -t {{ $name }}-*.db | head -n 1)" | cut -f 1)
                    set -- $(df -Pk . | tail -n 1)
                    if [ "$4" -ge $(($2 / 4)) ] && [ "$4" -ge $((newest_kib * 2)) ]; then break; fi
                    echo "removing $oldest: only $4 KiB are free; enlarge backup.size to keep more backups"
                    rm "$oldest"
                  done
              securityContext: &secured
                {{- toYaml .Values.securityContext | nindent 16 }}
              volumeMounts:
                - &backups
                  name: backups
                  mountPath: /backups
            - name: save
              image: {{ include "detcd.image" . }}
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              command: [/usr/local/bin/detcd, ctl, snapshot, save, /backups/$(JOB_NAME).new]
              env:
                # The job name ends with its scheduled time in minutes.
                - &job
                  name: JOB_NAME
                  valueFrom:
                    fieldRef:
                      fieldPath: metadata.labels['job-name']
                - name: ETCDCTL_ENDPOINTS
                  value: {{ include "detcd.clientScheme" . }}://{{ include "detcd.name" . }}.{{ .Release.Namespace }}.svc:2379
                {{- if .Values.tls.clients.secretName }}
                {{- include "detcd.ctlVariables" . | nindent 16 }}
                {{- end }}
                {{- with .Values.backup.userSecretName }}
                - name: ETCDCTL_USER
                  valueFrom:
                    secretKeyRef:
                      name: {{ . }}
                      key: username
                - name: ETCDCTL_PASSWORD
                  valueFrom:
                    secretKeyRef:
                      name: {{ . }}
                      key: password
                {{- end }}
              securityContext: *secured
              volumeMounts:
                - *backups
                {{- if .Values.tls.clients.secretName }}
                - name: clients-tls
                  mountPath: /etc/detcd/clients
                  readOnly: true
                {{- end }}
            - name: verify
              image: {{ include "detcd.image" . }}
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              command: [/usr/local/bin/detcd, util, snapshot, status, /backups/$(JOB_NAME).new]
              env: [*job]
              securityContext: *secured
              volumeMounts: [*backups]
          containers:
            - name: remove-old
              image: {{ .Values.backup.shellImage }}
              # Manual backups have a different job name and are kept.
              command:
                - sh
                - -ec
                - |
                  cd /backups
                  [ ! -e "$JOB_NAME.new" ] || mv "$JOB_NAME.new" "$JOB_NAME.db"
                  ls -t {{ $name }}-*.db | tail -n +{{ add1 .Values.backup.keep }} | xargs -r rm -f
              env: [*job]
              securityContext: *secured
              volumeMounts: [*backups]
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: {{ $name }}
            {{- with .Values.tls.clients.secretName }}
            - name: clients-tls
              secret:
                secretName: {{ . }}
                defaultMode: 0440
            {{- end }}
{{- end }}
