{{/* Reads the sizes in values and settings, so that they can be compared. */}}

{{/* The bytes of a quantity such as 8Gi, or 0 if it is none. */}}
{{- define "redoubt.bytes" -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 -}}
{{ mulf (regexFind "^[0-9.e+]+" (toString .)) (get $units (regexFind "[A-Za-z]+$" (toString .))) | int64 }}
{{- end }}

{{/* Takes a directive and a configuration. Gives the last value, in lower case, or nothing. */}}
{{- define "redoubt.setting" -}}
{{- $lines := regexFindAll (printf "(?m)^\\s*%s[ \\t]+\\S+" (first .)) (last . | default "" | lower) -1 -}}
{{ last $lines | default "" | regexFind "\\S+$" | trimAll "\"'" }}
{{- end }}

{{/* The bytes of `maxmemory` in a node's configuration. */}}
{{- define "redoubt.maxmemory" -}}
{{- $units := dict "" 1 "b" 1 "k" 1e3 "m" 1e6 "g" 1e9 "kb" 0x1p10 "mb" 0x1p20 "gb" 0x1p30 }}
{{- $size := include "redoubt.setting" (list "maxmemory" .) -}}
{{ mulf (regexFind "^[0-9]+" $size) (get $units (regexFind "[a-z]+$" $size)) | int64 }}
{{- end }}
