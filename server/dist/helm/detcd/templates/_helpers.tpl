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
