# Windows hosts: windows_exporter. The Collector's hostmetrics receiver uses the same names as on Linux.

conditions:
  # Many automatic services exit when they are idle, so a service counts only if it was running steadily.
  - &host
    title: stopped Windows service
    names: [windows_service_state]
    condition: >-
      $metric{state="stopped", name!~"(?i).*update.*|bits|cdpsvc|dosvc|gpsvc|mapsbroker|remoteregistry|shellhwdetection|sppsvc|trustedinstaller|usosvc|wbiosrvc|wuauserv"} == 1
      and ignoring (state, start_mode) windows_service_start_mode{start_mode="auto"} == 1
    unless_usual: >-
      ($metric{state="stopped"} unless ($metric{state="stopped"} offset 90m + $metric{state="stopped"} offset 2h == 0
      or $metric{state="stopped"} offset 1d + $metric{state="stopped"} offset 25h == 0))
    for: 15m
    severity: warning
    entity: host
    summary: the automatic service ${name} of $name is stopped
    next_step: look for ${name} in the System event log of $name
  - <<: *host
    title: stopped IIS application pool
    names: [windows_iis_current_application_pool_state]
    condition: $metric{state="Running"} == 0
    unless_usual: ($metric unless ($metric offset 30m == 1 or $metric offset 2h == 1 or $metric offset 1d == 1))
    for: 10m
    summary: the application pool ${app} of $name no longer runs
    next_step: look for ${app} in the System event log of $name
  - title: clock skew
    names: [windows_time_computed_time_offset_seconds]
    condition: abs($metric) > 1
    for: 30m
    severity: warning
    entity: host
    unit: seconds
    summary: the clock of $name is off by $value
    next_step: run w32tm /query /status on $name
  # The exception is for nightly jobs.
  - title: overloaded host
    names: [windows_system_processor_queue_length]
    condition: max by ($resource) (avg_over_time($metric[5m])) / count by ($resource) (windows_cpu_time_total{mode="idle"}) > 3
    unless_usual: max by ($resource) (avg_over_time($metric[5m] offset 1d) > avg_over_time($metric[5m]) / 2)
    for: 30m
    severity: warning
    kind: saturation
    entity: host
    summary: $value threads wait for each CPU of $name
    next_step: find the busiest process on $name
  # See the condition with this title for Linux.
  - title: disk utilization
    names: [windows_logical_disk_free_bytes]
    condition: 1 - ($metric{volume!~"HarddiskVolume.*"} < 2^30) / windows_logical_disk_size_bytes >= 0.995
    for: 10m
    severity: critical
    kind: saturation
    entity: host
    unit: ratio
    summary: the disk utilization of ${volume} on $name is $value
    next_step: free disk space on $name

metrics:
  - &cpu
    title: CPU utilization
    names: [windows_cpu_time_total]
    query: 1 - clamp_max(avg by ($resource) (irate($metric{mode="idle", $filter}[3m])), 1)
    entity: host
    role: usage
    unit: ratio
    min_change: 0.4
    next_step: find the busiest process on $name
  - &memory
    <<: *cpu
    title: memory utilization
    names: [windows_memory_available_bytes]
    query: 1 - $metric{$filter} / windows_memory_physical_total_bytes{$filter}
    min_change: 0.3
    limit: 1
    next_step: find the largest process on $name
  - {<<: *memory, names: [windows_os_physical_memory_free_bytes], query: '1 - $metric{$filter} / windows_cs_physical_memory_bytes{$filter}'}
  # Boot and recovery partitions have no drive letter, and are often nearly full.
  - <<: *memory
    title: disk utilization
    names: [windows_logical_disk_free_bytes]
    query: 1 - $metric{volume!~"HarddiskVolume.*", $filter} / windows_logical_disk_size_bytes{$filter}
    min_change: 0.2
    next_step: free disk space on $name
