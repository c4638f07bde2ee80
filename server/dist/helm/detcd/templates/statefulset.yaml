{{- $name := include "detcd.name" . -}}
{{- $clientTls := .Values.tls.clients.secretName -}}
{{- $peerTls := .Values.tls.peers.secretName -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicaCount }}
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
            - --name=$(POD_NAME)
            # A subdirectory, because the volume's root may contain file system entries such as lost+found.
            - --data-dir=/var/lib/detcd/data
            - --listen-client-urls={{ include "detcd.clientScheme" . }}://0.0.0.0:2379
            - --advertise-client-urls={{ include "detcd.clientScheme" . }}://$(POD_NAME).{{ include "detcd.domain" . }}:2379
            - --listen-peer-urls={{ include "detcd.peerScheme" . }}://0.0.0.0:2380
            - --initial-advertise-peer-urls={{ include "detcd.peerScheme" . }}://$(POD_NAME).{{ include "detcd.domain" . }}:2380
            - --initial-cluster=$(INITIAL_CLUSTER)
            - --initial-cluster-state=$(INITIAL_CLUSTER_STATE)
            # Members that lost their volumes must not bootstrap an empty cluster while the member with the data is down.
            - --strict-bootstrap=true
            # Probes and Prometheus have no certificates.
            - --listen-metrics-urls=http://0.0.0.0:2381
            {{- if $clientTls }}
            - --cert-file=/etc/detcd/clients/tls.crt
            - --key-file=/etc/detcd/clients/tls.key
            {{- if .Values.tls.clients.requireCertificate }}
            - --client-cert-auth=true
            - --trusted-ca-file=/etc/detcd/clients/ca.crt
            {{- end }}
            {{- end }}
            {{- if $peerTls }}
            - --peer-cert-file=/etc/detcd/peers/tls.crt
            - --peer-key-file=/etc/detcd/peers/tls.key
            - --peer-client-cert-auth=true
            - --peer-trusted-ca-file=/etc/detcd/peers/ca.crt
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ . | quote }}
            {{- end }}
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
            - name: data
              mountPath: /var/lib/detcd
            # Profiling (--enable-pprof) needs a temporary directory.
            - name: tmp
              mountPath: /tmp
            {{- if $clientTls }}
            - name: clients-tls
              mountPath: /etc/detcd/clients
              readOnly: true
            {{- end }}
            {{- if $peerTls }}
            - name: peers-tls
              mountPath: /etc/detcd/peers
              readOnly: true
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- if $clientTls }}
        - name: clients-tls
          secret:
            secretName: {{ $clientTls }}
            defaultMode: 0440
        {{- end }}
        {{- if $peerTls }}
        - name: peers-tls
          secret:
            secretName: {{ $peerTls }}
            defaultMode: 0440
        {{- end }}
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
