{{/* The pod settings that all steps of a restore share. */}}
{{- define "detcd.restore.pod" -}}
{{- with (.Values.backup.continuous | default dict).serviceAccountName -}}
serviceAccountName: {{ quote . }}
{{ end -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with pick .Values "imagePullSecrets" "nodeSelector" "tolerations" }}
{{ toYaml . }}
{{- end }}
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- end -}}

{{/* The revision excludes the pod of an interrupted upgrade, which may hold another backup. */}}
{{- define "detcd.restore.sourceSelector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: restore-source
detcd/revision: {{ .Release.Revision | quote }}
{{- end -}}

{{- define "detcd.restore.container" -}}
image: {{ include "detcd.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources:
  # Not a member's requests, because the checks must fit beside the running members.
  requests: {cpu: 10m, memory: 32Mi}
  {{- with (.Values.resources | default dict).limits }}
  limits: {{ toJson . }}
  {{- end }}
securityContext:
  {{- toYaml .Values.securityContext | nindent 2 }}
{{- end -}}

{{/* The next three give a container access to the backup. */}}
{{- define "detcd.restore.credentials" -}}
{{- with (.Values.backup.continuous | default dict).s3SecretName }}
envFrom:
  - secretRef:
      name: {{ . }}
{{- end }}
{{- end -}}

{{- define "detcd.restore.backupMounts" -}}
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
{{- end -}}

{{- define "detcd.restore.backupVolumes" -}}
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
{{- end -}}

{{/* Splits restore.args into those that select the `backup` and those that concern the new `member`, as JSON. */}}
{{- define "detcd.restore.args" -}}
{{- $backup := list }}
{{- $member := list }}
{{- $isValue := false }}
{{- $withValue := "^--?(bump-revision|initial-cluster|env-file)" }}
{{- range .Values.restore.args }}
{{- if or $isValue (regexMatch (print $withValue "(=|$)") .) (regexMatch "^--?(force|dry-run)(=|$)" .) }}
{{- $member = append $member . }}
{{- else }}
{{- $backup = append $backup . }}
{{- end }}
{{- $isValue = regexMatch (print $withValue "$") . }}
{{- end }}
{{- toJson (dict "backup" $backup "member" $member) }}
{{- end -}}
