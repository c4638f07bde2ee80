{{- /* The defaults are repeated here, because `helm upgrade --reuse-values` does not add new ones. */ -}}
{{- $settings := .Values.backup.continuous | default dict }}
{{- if $settings.enabled }}
{{- $name := printf "%s-archiver" (include "detcd.name" .) }}
{{- $selector := dict "app.kubernetes.io/name" .Chart.Name "app.kubernetes.io/instance" .Release.Name "app.kubernetes.io/component" "archiver" | toYaml }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
spec:
  # An archive has one writer.
  replicas: {{ if include "detcd.isRestoring" . }}0{{ else }}1{{ end }}
  strategy:
    type: Recreate
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "detcd.labels" . | nindent 8 }}
        app.kubernetes.io/component: archiver
    spec:
      {{- with $settings.serviceAccountName }}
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
        - name: archiver
          image: {{ include "detcd.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - /usr/local/bin/detcd
            - backup
            - {{ printf "--archive=%s" ($settings.archive | default (printf "/backups/%s" ($settings.directory | default "archive"))) | quote }}
            - {{ printf "--retention=%s" ($settings.retention | default "24h") | quote }}
            - {{ printf "--snapshot-interval=%s" ($settings.snapshotInterval | default "1h") | quote }}
            - --listen-metrics-address=0.0.0.0:2381
            - --from={{ include "detcd.clientScheme" . }}://{{ include "detcd.name" . }}.{{ .Release.Namespace }}.svc:2379
            {{- if .Values.tls.clients.secretName }}
            - --from-cacert=/etc/detcd/clients/ca.crt
            - --from-cert=/etc/detcd/clients/tls.crt
            - --from-key=/etc/detcd/clients/tls.key
            {{- end }}
            {{- range $settings.extraArgs }}
            - {{ quote . }}
            {{- end }}
          {{- with .Values.backup.userSecretName }}
          env:
            - name: USERNAME
              valueFrom:
                secretKeyRef:
                  name: {{ . }}
                  key: username
            - name: PASSWORD
              valueFrom:
                secretKeyRef:
                  name: {{ . }}
                  key: password
            - name: DETCD_FROM_USER
              value: $(USERNAME):$(PASSWORD)
          {{- end }}
          {{- with $settings.s3SecretName }}
          envFrom:
            - secretRef:
                name: {{ . }}
          {{- end }}
          ports:
            - name: metrics
              containerPort: 2381
          resources:
            {{- toYaml ($settings.resources | default dict) | nindent 12 }}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          volumeMounts:
            # For `detcd backup verify`.
            - name: tmp
              mountPath: /tmp
            {{- if not $settings.archive }}
            - name: backups
              mountPath: /backups
            {{- end }}
            {{- if .Values.tls.clients.secretName }}
            - name: clients-tls
              mountPath: /etc/detcd/clients
              readOnly: true
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- if not $settings.archive }}
        - name: backups
          persistentVolumeClaim:
            claimName: {{ $name }}
        {{- end }}
        {{- with .Values.tls.clients.secretName }}
        - name: clients-tls
          secret:
            secretName: {{ . }}
            defaultMode: 0440
        {{- end }}
{{- if not $settings.archive }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
  annotations:
    # Keep the archive when the release is uninstalled.
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backup.storageClass }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.backup.size }}
{{- end }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
    app.kubernetes.io/component: archiver
spec:
  selector:
    {{- $selector | nindent 4 }}
  ports:
    - name: metrics
      port: 2381
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
  endpoints:
    - port: metrics
      interval: {{ .Values.serviceMonitor.interval }}
{{- end }}
{{- end }}
