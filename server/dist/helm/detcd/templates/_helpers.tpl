{{/* The base name of all resources, truncated to leave room for the suffixes of Job names and pod name labels. */}}
{{- define "detcd.name" -}}
{{- if contains .Chart.Name .Release.Name -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name .Chart.Name | trunc 40 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{/* Selects the member pods. Do not change it: a StatefulSet's selector is immutable. */}}
{{- define "detcd.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: member
{{- end -}}

{{- define "detcd.labels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version }}
{{- end -}}

{{- define "detcd.image" -}}
{{- $repository := required "image.repository is required: build and push the image as described in docs/installation.md#container-image" .Values.image.repository -}}
{{- printf "%s:%s" $repository (.Values.image.tag | default .Chart.AppVersion) -}}
{{- end -}}

{{/* The DNS suffix after a pod's name. */}}
{{- define "detcd.domain" -}}
{{- printf "%s-peers.%s.svc" (include "detcd.name" .) .Release.Namespace -}}
{{- end -}}

{{- define "detcd.clientScheme" -}}
{{- ternary "https" "http" (not (empty .Values.tls.clients.secretName)) -}}
{{- end -}}

{{- define "detcd.peerScheme" -}}
{{- ternary "https" "http" (not (empty .Values.tls.peers.secretName)) -}}
{{- end -}}

{{/* The value of --initial-cluster: each member's name and peer URL. */}}
{{- define "detcd.initialCluster" -}}
{{- $members := list -}}
{{- range $number := until (int .Values.replicaCount) -}}
{{- $pod := printf "%s-%d" (include "detcd.name" $) $number -}}
{{- $members = append $members (printf "%s=%s://%s.%s:2380" $pod (include "detcd.peerScheme" $) $pod (include "detcd.domain" $)) -}}
{{- end -}}
{{- join "," $members -}}
{{- end -}}

{{/* etcdctl's settings for client TLS. The member's certificate also serves as a client certificate. */}}
{{- define "detcd.ctlVariables" -}}
- name: ETCDCTL_CACERT
  value: /etc/detcd/clients/ca.crt
- name: ETCDCTL_CERT
  value: /etc/detcd/clients/tls.crt
- name: ETCDCTL_KEY
  value: /etc/detcd/clients/tls.key
{{- end -}}

{{/* Both default to true when absent, because `helm upgrade --reuse-values` does not add new values. */}}
{{- define "detcd.hasRollout" -}}
{{- if ne (toString .Values.automaticRollout) "false" }}true{{ end -}}
{{- end -}}

{{- define "detcd.autoRejoin" -}}
{{- and (ne (toString .Values.autoRejoin) "false") (gt (int .Values.replicaCount) 1) -}}
{{- end -}}

{{/* "true" or nothing. The ConfigMap remembers it for upgrades. */}}
{{- define "detcd.compactsOnPressure" -}}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-first-start" (include "detcd.name" .)) -}}
{{- $default := or .Release.IsInstall (eq (dig "data" "compact-on-pressure" "" $installed) "true") -}}
{{- if ternary .Values.compactOnPressure $default (kindIs "bool" .Values.compactOnPressure) }}true{{ end -}}
{{- end -}}

{{/* A member's flags. They need the variables POD_NAME, INITIAL_CLUSTER and INITIAL_CLUSTER_STATE. */}}
{{- define "detcd.flags" -}}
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
{{- if .Values.tls.clients.secretName }}
- --cert-file=/etc/detcd/clients/tls.crt
- --key-file=/etc/detcd/clients/tls.key
{{- if .Values.tls.clients.requireCertificate }}
- --client-cert-auth=true
- --trusted-ca-file=/etc/detcd/clients/ca.crt
{{- end }}
{{- end }}
{{- if .Values.tls.peers.secretName }}
- --peer-cert-file=/etc/detcd/peers/tls.crt
- --peer-key-file=/etc/detcd/peers/tls.key
- --peer-client-cert-auth=true
- --peer-trusted-ca-file=/etc/detcd/peers/ca.crt
{{- end }}
{{- range .Values.extraArgs }}
- {{ . | quote }}
{{- end }}
{{- end -}}

{{/* A member's mounts. */}}
{{- define "detcd.volumeMounts" -}}
- name: data
  mountPath: /var/lib/detcd
# Profiling (--enable-pprof) needs a temporary directory.
- name: tmp
  mountPath: /tmp
{{- if .Values.tls.clients.secretName }}
- name: clients-tls
  mountPath: /etc/detcd/clients
  readOnly: true
{{- end }}
{{- if .Values.tls.peers.secretName }}
- name: peers-tls
  mountPath: /etc/detcd/peers
  readOnly: true
{{- end }}
{{- end -}}

{{/* A member's volumes, except `data`. */}}
{{- define "detcd.volumes" -}}
- name: tmp
  emptyDir: {}
{{- if .Values.tls.clients.secretName }}
- name: clients-tls
  secret:
    secretName: {{ .Values.tls.clients.secretName }}
    defaultMode: 0440
{{- end }}
{{- if .Values.tls.peers.secretName }}
- name: peers-tls
  secret:
    secretName: {{ .Values.tls.peers.secretName }}
    defaultMode: 0440
{{- end }}
{{- end -}}

{{- define "detcd.isRestoring" -}}
{{- if (.Values.restore | default dict).args }}true{{ end -}}
{{- end -}}
