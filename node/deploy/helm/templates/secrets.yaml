{{- /*
The token and the certificates, unless the values name them. Each Secret is a hook that is rendered only when it must be written.
So an uninstall keeps it, a rollback brings back no old token or expired certificate, and the other hooks find it renewed.
*/}}
{{- define "pennon.secret" }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ .name }}
  labels: {{- include "pennon.labels" .root | nindent 4 }}
  annotations: {{ merge (dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-weight" "-1") (.annotations | default dict) | toJson }}
stringData: {{ toJson .data }}
{{- end }}

{{- if and .Values.tlsSecret .Values.tlsNames }}
{{- fail "tlsNames applies only to the chart's own certificate; add the names to the one in tlsSecret instead" }}
{{- end }}
{{- if (.Values.relays).upstream }}
{{- $_ := required "tlsSecret is required with relays.upstream: the name of a Secret with the keys tls.crt, tls.key and ca.crt" .Values.tlsSecret }}
{{- else if not (and .Values.tokenSecret .Values.tlsSecret) }}
{{- $name := include "pennon.name" . }}
{{- $namespace := .Release.Namespace }}
{{- /* A cluster returns a list, also for a namespace that does not exist yet. */}}
{{- if not (lookup "v1" "Service" $namespace "") }}
{{- fail (printf "%s is required where Helm cannot read the cluster, as in helm template and Argo CD: every render would make a new Secret. For a preview, use --dry-run=server" (ternary "tokenSecret" "tlsSecret" (empty .Values.tokenSecret))) }}
{{- end }}

{{- /* Another token or CA would cut running nodes off from each other and from their clients. */}}
{{- $running := lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- $lost := "the Secret %s-%s is missing. Restore it, or start over as in docs/operations/deployment.md#token-and-certificates" }}
{{- range dig "spec" "template" "spec" "volumes" list $running }}
{{- if and (has .name (list "token" "tls")) (not (get $.Values (print .name "Secret"))) (ne .secret.secretName (print $name "-" .name)) }}
{{- fail (printf "the nodes use the Secret %s; pass --reuse-values, or set %sSecret" .secret.secretName .name) }}
{{- end }}
{{- end }}

{{- if not (or .Values.tokenSecret (lookup "v1" "Secret" $namespace (print $name "-token"))) }}
{{- if $running }}{{ fail (printf $lost $name "token") }}{{ end }}
{{- include "pennon.secret" (dict "root" . "name" (print $name "-token") "data" (dict "operator.token" (randAlphaNum 64))) }}
{{- end }}

{{- if not .Values.tlsSecret }}
{{- /* Helm cannot read a certificate, so annotations say what it has. */}}
{{- $current := lookup "v1" "Secret" $namespace (print $name "-tls") }}
{{- $issued := dig "metadata" "annotations" dict $current }}
{{- $hosts := list "localhost" (print "*." (include "pennon.domain" .)) }}
{{- range list $name (print $name "-relay") }}
{{- $hosts = concat $hosts (list . (print . "." $namespace) (print . "." $namespace ".svc") (print . "." $namespace ".svc." $.Values.clusterDomain)) }}
{{- end }}
{{- $addresses := list "127.0.0.1" "::1" }}
{{- /* Earlier names stay, because a rollback cannot issue a certificate. */}}
{{- range concat (.Values.tlsNames | default list) (get $issued "pennon/names" | splitList "," | compact) }}
{{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $hosts = append $hosts . }}{{ end }}
{{- end }}
{{- $names := concat $hosts $addresses | uniq | sortAlpha | join "," }}

{{- if and $current (not (hasKey $issued "pennon/names")) }}
{{- fail (printf "the chart did not make the Secret %s-tls; pass --reuse-values, or set tlsSecret=%[1]s-tls" $name) }}
{{- end }}
{{- if or (ne (get $issued "pennon/names") $names) (lt (get $issued "pennon/renew-after") (now | date "2006-01-02")) }}
{{- $ca := (lookup "v1" "Secret" $namespace (print $name "-ca")).data }}
{{- if $ca }}
{{- $ca = buildCustomCert (get $ca "ca.crt") (get $ca "ca.key") }}
{{- else }}
{{- if or $running $current }}{{ fail (printf $lost $name "ca") }}{{ end }}
{{- $ca = genCA (print $name " CA") 3650 }}
{{- include "pennon.secret" (dict "root" . "name" (print $name "-ca") "data" (dict "ca.crt" $ca.Cert "ca.key" $ca.Key)) }}
{{- end }}
{{- $certificate := genSignedCert $name (uniq $addresses) (uniq $hosts) 730 $ca }}
{{- $annotations := dict "pennon/names" $names "pennon/renew-after" (now | dateModify "8760h" | date "2006-01-02") }}
{{- $data := dict "tls.crt" $certificate.Cert "tls.key" $certificate.Key "ca.crt" $ca.Cert }}
{{- include "pennon.secret" (dict "root" . "name" (print $name "-tls") "data" $data "annotations" $annotations) }}
{{- end }}
{{- end }}
{{- end }}
