# Node drains evict one member at a time, so that the others keep quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "detcd.name" . }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "detcd.selector" . | nindent 6 }}
