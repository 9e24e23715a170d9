# NVIDIA GPUs: dcgm-exporter. The conditions drop the labels of the pod that uses a GPU, because a fault outlasts it.

conditions:
  # The value is the latest Xid. These codes need a reset, whereas codes such as 13, 31 and 43 are application errors.
  - &gpu
    title: GPU fault
    names: [DCGM_FI_DEV_XID_ERRORS]
    condition: >-
      max by ($resource, gpu) (max without (namespace, pod, container) (label_replace(
      $metric == 48 or $metric == 62 or $metric == 64 or $metric == 74 or $metric == 79 or $metric == 95
      or $metric == 46 or $metric == 109 or $metric == 110 or $metric == 119 or $metric == 120 or $metric == 136
      or $metric == 140 or $metric == 143 or $metric == 155 or $metric == 156 or $metric == 158, "hostname", "$1", "Hostname", "(.+)")))
    for: 5m
    severity: warning
    entity: host
    summary: GPU ${gpu} of $name reports the Xid error $value
    next_step: drain $name, reset GPU ${gpu} or reboot, and restart dcgm-exporter; replace the GPU if the error returns
  - <<: *gpu
    title: GPU memory failure
    names: [DCGM_FI_DEV_ROW_REMAP_FAILURE, DCGM_FI_DEV_ECC_DBE_VOL_TOTAL]
    condition: >-
      max by ($resource, gpu) (max without (namespace, pod, container) (label_replace($metric > 0, "hostname", "$1", "Hostname", "(.+)")))
    summary: GPU ${gpu} of $name has uncorrectable memory errors
  - <<: *gpu
    title: overheated GPU
    names: [DCGM_FI_DEV_GPU_TEMP]
    condition: >-
      max by ($resource, gpu) (max without (namespace, pod, container) (label_replace($metric > 90, "hostname", "$1", "Hostname", "(.+)")))
    for: 10m
    summary: GPU ${gpu} of $name is too hot, at $value °C
    next_step: check the cooling of $name
