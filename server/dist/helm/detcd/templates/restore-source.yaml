{{- /*
No node may be able to mount both the backup's claim and the first member's, so the backup crosses the network. The image has no other
way to send a file than a member's snapshot: this pod restores the backup as a cluster of one, which is on standby and so keeps its leases.

It runs once for the check and once for the restore, which thus gets what the archiver has written meanwhile. It is no Job, because Helm
would wait for its end.
*/ -}}
{{- if and (include "detcd.isRestoring" .) .Values.restore.claimName }}
{{- $name := printf "%s-restore-source" (include "detcd.name" .) }}
{{- $host := printf "%s.%s.svc" $name .Release.Namespace }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade,post-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $release := dict "app.kubernetes.io/name" .Chart.Name "app.kubernetes.io/instance" .Release.Name }}
{{- $selector := include "detcd.restore.sourceSelector" . }}
{{- $authority := genCA $name 7 }}
{{- /* Both ends use this certificate. Its name is that of the user who may save a snapshot if the backup has auth enabled. */}}
{{- $certificate := genSignedCert "root" nil (list $host) 7 $authority }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
  annotations: {{ toJson $hook }}
data:
  ca.crt: {{ b64enc $authority.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
---
# Also lets the transfer through in a namespace that denies ingress by default.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
  annotations: {{ toJson $hook }}
spec:
  podSelector:
    matchLabels:
      {{- $selector | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 2379
      from:
        - podSelector:
            matchLabels: {{ toJson (merge (dict "app.kubernetes.io/component" "restore") $release) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
  annotations: {{ toJson $hook }}
spec:
  selector:
    {{- $selector | nindent 4 }}
  ports:
    - port: 2379
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels:
    {{- include "detcd.labels" . | nindent 4 }}
  annotations: {{ toJson (merge (dict "helm.sh/hook-weight" "1") $hook) }}
spec:
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $selector | nindent 8 }}
    spec:
      {{- include "detcd.restore.pod" . | nindent 6 }}
      {{- range $writer := list "archiver" "backup" }}
      {{- if eq $.Values.restore.claimName (printf "%s-%s" (include "detcd.name" $) $writer) }}
      # The claim can be attached to one node only, which the scheduler ignores. A preference, because its writer may not be running.
      affinity:
        podAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{ toJson (merge (dict "app.kubernetes.io/component" $writer) $release) }}
      {{- end }}
      {{- end }}
      # It has nothing to save, and must release the claim.
      terminationGracePeriodSeconds: 1
      initContainers:
        - name: read
          {{- include "detcd.restore.container" . | nindent 10 }}
          command: [/usr/local/bin/detcd, restore, --data-dir=/tmp/data]
          args: {{ toJson (include "detcd.restore.args" . | fromJson).backup }}
          {{- include "detcd.restore.credentials" . | indent 10 }}
          volumeMounts:
            - name: tmp
              mountPath: /tmp
            {{- include "detcd.restore.backupMounts" . | indent 12 }}
      containers:
        - name: serve
          {{- include "detcd.restore.container" . | nindent 10 }}
          command:
            - /usr/local/bin/detcd
            - --data-dir=/tmp/data
            - --listen-peer-urls=http://127.0.0.1:2380
            - --listen-client-urls=https://0.0.0.0:2379
            - --advertise-client-urls=https://{{ $host }}:2379
            - --cert-file=/etc/detcd/source/tls.crt
            - --key-file=/etc/detcd/source/tls.key
            - --trusted-ca-file=/etc/detcd/source/ca.crt
            - --client-cert-auth=true
            # An alarm would become part of the snapshot.
            - --quota-backend-bytes=-1
          volumeMounts:
            - name: tmp
              mountPath: /tmp
            - name: source-tls
              mountPath: /etc/detcd/source
              readOnly: true
      volumes:
        - name: tmp
          emptyDir: {}
        - name: source-tls
          secret:
            secretName: {{ $name }}
            defaultMode: 0440
        {{- include "detcd.restore.backupVolumes" . | indent 8 }}
{{- end }}
