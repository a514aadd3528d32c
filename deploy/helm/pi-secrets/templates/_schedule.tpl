{{/* The value `backup.schedule`. Stored data: backup.yaml says why the default is repeated. */}}
{{- define "pi.backupSchedule" -}}
{{ .Values.backup.schedule | default "0 */6 * * *" }}
{{- end }}

{{/*
The longest time between two runs of that schedule, in seconds, rounded up to the largest unit that
the schedule restricts. A schedule that skips a month counts as yearly.
*/}}
{{- define "pi.backupEvery" -}}
{{- $schedule := regexReplaceAll `^(cron_)?tz=\S+\s+` (include "pi.backupSchedule" . | trim | lower) "" }}
{{- range $number, $day := list "sun" "mon" "tue" "wed" "thu" "fri" "sat" }}
{{- $schedule = regexReplaceAll (printf `\b%s\b` $day) $schedule (toString $number) }}
{{- end }}
{{- $macros := dict "@hourly" "0 * * * *" "@daily" "0 0 * * *" "@midnight" "0 0 * * *" "@weekly" "0 0 * * 0" "@monthly" "0 0 1 * *" "@yearly" "0 0 1 1 *" "@annually" "0 0 1 1 *" }}
{{- $fields := regexSplit `\s+` (get $macros $schedule | default $schedule) -1 }}
{{- if eq (first $fields) "@every" }}
{{- $start := toDate "2006" "2000" }}
{{- sub (mustDateModify (last $fields) $start | unixEpoch) (unixEpoch $start) | max 60 | min 31536000 }}
{{- else if ne (len $fields) 5 }}
{{- fail (printf "the value `backup.schedule` is %q, but needs five fields, such as \"0 */6 * * *\"" $schedule) }}
{{- else }}
{{- $gaps := list }}
{{- range $index, $size := list 60 24 31 12 7 }}
{{- $gaps = include "pi.longestGap" (list (index $fields $index) $size) | atoi | append $gaps }}
{{- end }}
{{- $days := max (index $gaps 2) (index $gaps 4) }}
{{- if gt (index $gaps 3) 1 }}{{ mul 365 86400 }}
{{- else if gt $days 1 }}{{ mul $days 86400 }}
{{- else if gt (index $gaps 1) 1 }}{{ mul (index $gaps 1) 3600 }}
{{- else }}{{ mul (index $gaps 0) 60 }}
{{- end }}
{{- end }}
{{- end }}

{{/*
The longest distance between two values that one field of a schedule selects, such as "1-5,20/2".
Takes the field, and the number of its possible values.
*/}}
{{- define "pi.longestGap" -}}
{{- $size := index . 1 }}
{{- $selected := dict }}
{{- range splitList "," (index . 0) }}
{{- $parts := splitList "/" . }}
{{- $ends := splitList "-" (first $parts) }}
{{- $hasStep := gt (len $parts) 1 }}
{{- $isOpen := or (has (first $parts) (list "*" "?")) (and $hasStep (eq (len $ends) 1)) }}
{{- $until := ternary $size (last $ends | atoi | add1 | min 60 | int) $isOpen }}
{{- range untilStep (first $ends | atoi) $until (ternary (last $parts | atoi | max 1 | int) 1 $hasStep) }}
{{- $_ := set $selected (mod . $size | toString) true }}
{{- end }}
{{- end }}
{{- $gap := 0 }}
{{- $longest := 1 }}
{{- range until (mul 2 $size | int) }}
{{- $gap = add1 $gap }}
{{- $longest = max $longest $gap }}
{{- if hasKey $selected (mod . $size | toString) }}{{ $gap = 0 }}{{ end }}
{{- end }}
{{- min $longest $size }}
{{- end }}
