# Restricts the peer port to members. Without TLS, anyone who reaches it can act as a member
# (docs/security.md#peer-port-without-tls).
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "detcd.name" . }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "detcd.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: client
        - port: metrics
    - ports:
        - port: peer
      from:
        - podSelector:
            matchLabels:
              {{- include "detcd.selector" . | nindent 14 }}
