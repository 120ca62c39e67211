{{/* A line for each warning, for the notes of the release and for the log of each pod. */}}
{{- define "corral.warnings" -}}
{{- if not (include "corral.wanted" . | fromJson).isManaged }}
WARNING: your own configuration or member list defines the ensemble, so no hook checks that the voters are the replicas.
{{- end }}
{{- range $section := list "tls" "auth" }}
{{- with (index $.Values $section).quorum }}{{ if and .enabled (has (int .step) (list 1 2)) }}
WARNING: {{ $section }}.quorum is not enforced until {{ $section }}.quorum.step is 3.
{{- end }}{{ end }}
{{- end }}
{{- with .Values.tls.quorum }}{{ if and .enabled (not .auth) .existingSecret (not $.Values.auth.quorum.enabled) }}
WARNING: the members encrypt their traffic, but accept any peer; set tls.quorum.auth=need, or enable auth.quorum.
{{- end }}{{ end }}
{{- include "corral.classify" . }}
{{- end }}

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
