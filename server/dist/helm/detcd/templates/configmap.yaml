# Settings used only on a first start. They are outside the StatefulSet so that adding a member does not restart the
# others.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "detcd.name" . }}-first-start
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
data:
  initial-cluster: {{ include "detcd.initialCluster" . | quote }}
  initial-cluster-state: {{ .Values.initialClusterState }}
  auto-rejoin: {{ include "detcd.autoRejoin" . | quote }}
  compact-on-pressure: {{ include "detcd.compactsOnPressure" . | default "false" | quote }}
