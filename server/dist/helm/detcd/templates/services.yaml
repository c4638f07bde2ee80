# The client Service, which routes to ready members.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "detcd.name" . }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "detcd.selector" . | nindent 4 }}
  ports:
    - name: client
      port: 2379
      targetPort: client
---
# Gives each member a DNS name. Members must resolve each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "detcd.name" . }}-peers
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
    app.kubernetes.io/component: member
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "detcd.selector" . | nindent 4 }}
  ports:
    - name: client
      port: 2379
      targetPort: client
    - name: peer
      port: 2380
      targetPort: peer
    - name: metrics
      port: 2381
      targetPort: metrics
