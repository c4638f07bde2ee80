{{- $name := include "detcd.name" . -}}
{{- $clientTls := .Values.tls.clients.secretName -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
  {{- if include "detcd.isRestoring" . }}
  annotations:
    detcd/restoring: "true"
  {{- end }}
spec:
  replicas: {{ if include "detcd.isRestoring" . }}0{{ else }}{{ .Values.replicaCount }}{{ end }}
  serviceName: {{ $name }}-peers
  # The initial members wait for each other, so they must start together.
  podManagementPolicy: Parallel
  # A rolling update would restart a needed member while another is broken. rollout.yaml restarts the pods instead.
  updateStrategy:
    type: OnDelete
    rollingUpdate: null
  selector:
    matchLabels:
      {{- include "detcd.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "detcd.selector" . | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      # The variables of a Service named etcd-... would look like ETCD_* settings.
      enableServiceLinks: false
      # A stopping member transfers leadership first.
      terminationGracePeriodSeconds: 30
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range . }}
        - labelSelector:
            matchLabels:
              {{- include "detcd.selector" $ | nindent 14 }}
          {{- toYaml . | nindent 10 }}
        {{- end }}
      {{- end }}
      containers:
        - name: detcd
          image: {{ include "detcd.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/usr/local/bin/detcd]
          args:
            {{- include "detcd.flags" . | nindent 12 }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: INITIAL_CLUSTER
              valueFrom:
                configMapKeyRef:
                  name: {{ $name }}-first-start
                  key: initial-cluster
            - name: INITIAL_CLUSTER_STATE
              valueFrom:
                configMapKeyRef:
                  name: {{ $name }}-first-start
                  key: initial-cluster-state
            # A variable, because an image without the flag ignores it.
            - name: ETCD_AUTO_REJOIN
              valueFrom:
                configMapKeyRef:
                  name: {{ $name }}-first-start
                  key: auto-rejoin
            {{- if include "detcd.compactsOnPressure" . }}
            - name: ETCD_COMPACT_ON_PRESSURE
              value: "true"
            {{- end }}
            {{- with (.Values.auth | default dict).secretName }}
            - name: ETCD_ROOT_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: {{ . }}
                  key: {{ $.Values.auth.passwordKey | default "password" }}
            {{- end }}
            {{- if $clientTls }}
            # For `kubectl exec {{ $name }}-0 -- etcdctl`.
            - name: ETCDCTL_ENDPOINTS
              value: https://$(POD_NAME).{{ include "detcd.domain" . }}:2379
            {{- include "detcd.ctlVariables" . | nindent 12 }}
            {{- end }}
          ports:
            - name: client
              containerPort: 2379
            - name: peer
              containerPort: 2380
            - name: metrics
              containerPort: 2381
          # /livez does not respond while a member loads its data or waits for the other initial members. A restart
          # helps with neither.
          startupProbe:
            httpGet:
              path: /livez
              port: metrics
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 43200
          livenessProbe:
            httpGet:
              path: /livez
              port: metrics
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          volumeMounts:
            {{- include "detcd.volumeMounts" . | nindent 12 }}
      volumes:
        {{- include "detcd.volumes" . | nindent 8 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
