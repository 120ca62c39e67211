{{/* Applies files/classes.yaml to the values: fails on a refused one, and prints a warning for each one without effect. */}}
{{- define "corral.classify" -}}
{{- $table := .Files.Get "files/classes.yaml" | fromYaml }}
{{- $paths := keys $table.ignored $table.refused }}
{{- range $section, $keys := $table.honoured }}
  {{- range $keys }}{{ $paths = append $paths (printf "%s.%s" $section . | trimPrefix ".") }}{{ end }}
{{- end }}
{{- include "corral.classifySection" (dict "table" $table "paths" $paths "prefix" "" "section" .Values) }}
{{- end }}

{{- define "corral.classifySection" -}}
{{- range $key, $value := .section }}
  {{- $path := print $.prefix $key }}
  {{- $top := splitList "." $path | first }}
  {{- if kindIs "invalid" $value }}
  {{- else if hasKey $.table.refused $path }}
    {{- $entry := get $.table.refused $path }}
    {{- if ne (toJson $value) (toJson $entry.inert) }}{{ fail (printf "%s is not supported; %s" $path $entry.remedy) }}{{ end }}
  {{- else if hasKey $.table.ignored $path }}
    {{- if $value }}{{ printf "\nWARNING: %s has no effect: %s." $path (get $.table.ignored $path) }}{{ end }}
  {{- else if and (kindIs "map" $value) (contains (printf "\"%s." $path) (toJson $.paths)) }}
    {{- include "corral.classifySection" (dict "table" $.table "paths" $.paths "prefix" (print $path ".") "section" $value) }}
  {{- else if or (has $path $.paths) (has $top $.paths) (has $top $.table.shared) }}
  {{- else if has $top $.table.strict }}
    {{- fail (printf "%s is not a value of this chart; remove it, or find its name with helm show values" $path) }}
  {{- else }}
    {{- printf "\nWARNING: %s has no effect: it is not a value of this chart." $path }}
  {{- end }}
{{- end }}
{{- end }}
