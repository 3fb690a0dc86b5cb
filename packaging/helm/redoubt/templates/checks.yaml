{{- /* Refuses the values that the schema cannot judge one by one. */}}
{{- $name := include "redoubt.name" . }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,43}$" $name) }}
{{- fail (printf "%s cannot begin the names of Services and pods. Choose the release's name and `nameOverride` so that it has up to 44 letters, digits and dashes, and begins with a letter." $name) }}
{{- end }}
{{- if eq (toString .Values.enabled) "false" }}
{{- fail (printf "`enabled: false` has no effect by itself. Give the dependency `condition: %s.enabled` in your Chart.yaml." .Chart.Name) }}
{{- end }}
{{- /* `.Release` is the only object that all aliases share, so each notes its name there. */}}
{{- with get .Release (print "redoubt/" $name) }}
{{- fail (printf "The dependencies %s and %s would both name their objects %s. Give the new one a `nameOverride`." . $.Chart.Name $name) }}
{{- end }}
{{- $_ := set .Release (print "redoubt/" $name) .Chart.Name }}
{{- if and (eq .Values.mode "sentinel") .Values.shards }}
{{- fail "Only a cluster has `shards`. Set `mode: cluster`, or leave `shards` out." }}
{{- end }}
{{- if and (eq .Values.mode "cluster") (or .Values.sentinelConfig (ne .Values.masterName "mymaster")) }}
{{- fail "A cluster has no Sentinels. Leave `sentinelConfig` and `masterName` out." }}
{{- end }}
{{- if lt (include "redoubt.pods" . | splitList " " | len) 3 }}
{{- fail "A failover needs three pods. Raise `replicas`." }}
{{- end }}
{{- if and .Values.cache (eq .Values.mode "cluster") (lt (include "redoubt.shards" . | int) 3) }}
{{- fail "In a cache, the masters vote on a failover, which needs three of them. Raise `shards`, or set `mode: sentinel`." }}
{{- end }}
{{- if and .Values.auth.existingSecret .Values.auth.passwords }}
{{- fail "The chart does not write to `auth.existingSecret`. Put `auth.passwords` into that Secret." }}
{{- end }}
{{- range $user, $it := .Values.auth.users }}
{{- if has $user (list "default" "application" "anonymous" "member" "replica" "sentinel" "peer") }}
{{- fail (printf "The chart has a user %s of its own. Choose another name in `auth.users`." $user) }}
{{- end }}
{{- end }}
{{- range $user, $it := include "redoubt.users" . | fromJson }}
{{- if regexMatch "(?i)(^|\\s)[\"']?([>#]|nopass|password-file=)" $it.rules }}
{{- fail (printf "The rules of the user %s in `auth` take only rights. Its keys name its passwords in the Secret." $user) }}
{{- end }}
{{- range $it.keys }}
{{- if or (include "redoubt.innerKeys" $ | splitList " " | has .) (regexMatch "[.](crt|key|conf)$" .) }}
{{- $value := eq $user "application" | ternary "applicationKeys" (printf "users.%s.keys" $user) }}
{{- fail (printf "The name %s is reserved for the members' own files. Choose another in `auth.%s`." . $value) }}
{{- end }}
{{- end }}
{{- end }}
{{- if and .Values.tls.existingSecret (not .Values.tls.enabled) }}
{{- fail "`tls.existingSecret` needs `tls.enabled: true`." }}
{{- end }}
{{- with .Values.tls.caBundle }}
{{- if not $.Values.tls.existingSecret }}
{{- fail "`tls.caBundle` needs `tls.existingSecret`, since a generated certificate has its own authority." }}
{{- end }}
{{- if eq (empty .configMap) (empty .secret) }}
{{- fail "Name either a `configMap` or a `secret` in `tls.caBundle`." }}
{{- end }}
{{- end }}
{{- if and (ne (int .Values.tls.generation) 1) (or .Values.tls.existingSecret (not .Values.tls.enabled)) }}
{{- fail "`tls.generation` concerns only a generated certificate. Leave it out." }}
{{- end }}
{{- if (.Values.archive).url }}
{{- if not (regexMatch "^(s3://[^@ ]+[?][^@ ]+|/archive(/.*)?)$" .Values.archive.url) }}
{{- fail "Write `archive.url` as s3://BUCKET/PREFIX with ?region=NAME or ?endpoint=URL and without keys, or as /archive." }}
{{- end }}
{{- if not .Values.archive.existingSecret }}
{{- fail "An archive needs `archive.existingSecret`, since its secret has to outlast this Kubernetes. See docs/kubernetes.md." }}
{{- end }}
{{- if eq (hasPrefix "/" .Values.archive.url) (empty .Values.archive.claim) }}
{{- fail "Name an `archive.claim` if `archive.url` is a folder, and none if it is a bucket." }}
{{- end }}
{{- else if or (.Values.archive).claim (.Values.archive).existingSecret (.Values.archive).config }}
{{- fail "Nothing is archived without `archive.url`. Set it, or leave the other values of `archive` out." }}
{{- end }}
{{- $limit := dig "node" "limits" "memory" "" .Values.resources | toString }}
{{- with include "redoubt.bytes" $limit | int64 }}
{{- if gt (mulf $.Values.maxmemoryMb 0x1p20) (mulf . 0.8) }}
{{- fail (printf "`maxmemoryMb` is over 80%% of the nodes' limit of %s, so all would be killed when they fill up. Raise `resources.node`." $limit) }}
{{- end }}
{{- end }}

{{- /* The ConfigMap outlives the release, and says what its volumes belong to. */}}
{{- $former := lookup "v1" "ConfigMap" .Release.Namespace $name | dig "metadata" "annotations" dict }}
{{- $selector := printf "app.kubernetes.io/name=%s,app.kubernetes.io/instance=%s" (include "redoubt.nameLabel" .) .Release.Name }}
{{- $anew := printf "To DELETE THE DATA and begin anew, uninstall, run `kubectl -n %s delete pvc,configmap,job,pod -l %s`, and install." .Release.Namespace $selector }}
{{- $size := get $former "redoubt/size" }}
{{- if and .Release.IsInstall $size (ne $size (include "redoubt.size" .)) }}
{{- fail (printf "The volumes of a former installation have %s. Install with that, and upgrade afterwards. %s" $size $anew) }}
{{- end }}
{{- $volume := include "redoubt.bytes" .Values.storage.size | int64 }}
{{- $fixed := get $former "redoubt/fixed" | splitList "," | compact }}
{{- if and .Values.cache $fixed (not (has "cache=true" $fixed)) }}
{{- $fixed = append $fixed "cache=false" }}
{{- end }}
{{- range $fixed }}
{{- if hasPrefix "storage.size=" . }}
{{- if lt $volume (trimPrefix "storage.size=" . | include "redoubt.bytes" | int64) }}
{{- fail (printf "The installation has %s, and volumes cannot shrink. Keep that value, or undo its growth with `helm rollback`. %s" . $anew) }}
{{- end }}
{{- else if not (include "redoubt.fixed" $ | splitList "," | has .) }}
{{- fail (printf "The installation has %s, which cannot change. Keep that value, or install a second release and use `redoubtctl move`. %s" . $anew) }}
{{- end }}
{{- end }}

{{- /* Under another name, Helm would replace the members with empty ones. */}}
{{- $sets := (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items | default list }}
{{- range $sets }}
{{- $labels := .metadata.labels | default dict }}
{{- $installed := get $labels "redoubt/member-of" }}
{{- $isOfRelease := eq (get $labels "app.kubernetes.io/instance") $.Release.Name }}
{{- $isOfAlias := regexMatch (printf "^%s-[0-9]+[.]" $.Chart.Name) (get $labels "helm.sh/chart") }}
{{- if and $installed $isOfRelease $isOfAlias (ne $installed $name) (not $former) }}
{{- fail (printf "The installation is named %s, which cannot change. Keep `nameOverride` as it was. A further deployment needs an alias of its own." $installed) }}
{{- end }}
{{- end }}

{{- /* A release that runs with so much memory already may have claims that were enlarged by hand. */}}
{{- $memory := include "redoubt.node.conf" . | include "redoubt.maxmemory" | int64 }}
{{- $first := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "redoubt.sets" . | splitList " " | first) }}
{{- $formerMemory := dig "spec" "template" "metadata" "annotations" "redoubt/node.conf" "" $first | include "redoubt.maxmemory" }}
{{- if gt $memory (max $volume $formerMemory) }}
{{- fail (printf "A volume of %s cannot hold a node's %d MB of data. Raise `storage.size`, best to %dGi." .Values.storage.size (div $memory 0x100000) (divf (mul $memory 4) 0x1p30 | ceil | int)) }}
{{- end }}

{{- if and .Values.cache .Values.minSyncZones }}
{{- fail "A cache has no in-sync set. Leave `minSyncZones` out." }}
{{- end }}
{{- /* Two zones for each write are the default only where the loss of a zone leaves two. */}}
{{- $hasChosen := or .Values.cache .Values.minSyncZones (include "redoubt.setting" (list "min-sync-zones" .Values.nodeConfig)) }}
{{- if and (include "redoubt.hasZones" .) (not $hasChosen) }}
{{- $formerFile := dig "spec" "template" "metadata" "annotations" "redoubt/node.conf" "" $first }}
{{- $doubt := "" }}
{{- if lt (int .Values.replicas) 3 }}
{{- $doubt = "A shard of two pods is in two zones at most." }}
{{- else if $formerFile }}
{{- if ne (include "redoubt.setting" (list "min-sync-zones" $formerFile)) "2" }}
{{- $doubt = "The volumes of the running pods may be in fewer than three zones." }}
{{- end }}
{{- else if .Values.zoneLabel }}
{{- $zones := dict }}
{{- range (lookup "v1" "Node" "" "").items }}
{{- with get (.metadata.labels | default dict) $.Values.zoneLabel }}{{ $_ := set $zones . true }}{{ end }}
{{- end }}
{{- if and $zones (lt (len $zones) 3) }}
{{- $doubt = "The machines are in fewer than three zones." }}
{{- end }}
{{- end }}
{{- with $doubt }}
{{- fail (printf "%s Set `minSyncZones`. With 2, a master refuses writes while it reaches no replica in another zone. With 1 it goes on, and the loss of its zone then costs those writes." .) }}
{{- end }}
{{- end }}

{{- if dig "metadata" "labels" "helm.sh/chart" "" $first | regexMatch "-0[.][1-4][.][0-9]+$" }}
{{- fail "The running members are of a release before 0.5. Upgrade to the chart 0.5 first." }}
{{- end }}

{{- define "redoubt.size" -}}
{{ if eq .Values.mode "cluster" }}shards={{ include "redoubt.shards" . }},{{ end }}replicas={{ .Values.replicas }}
{{- end }}

{{- /* In a rollback, an older revision's hook compares the whole text. So it has `storage.size`, which may grow, and no `cache=false`. */}}
{{- define "redoubt.fixed" }}
{{- with .Values -}}
mode={{ .mode }},masterName={{ .masterName }},clusterDomain={{ .clusterDomain }},tls.enabled={{ .tls.enabled }},tls.peerName={{ .tls.peerName }},storage.size={{ .storage.size }},storage.className={{ .storage.className }}{{ if .cache }},cache=true{{ end }}
{{- end }}
{{- end }}
