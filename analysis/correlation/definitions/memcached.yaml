# Memcached: memcached_exporter and the Collector's memcached receiver.

metrics:
  - title: availability
    names: [memcached_up]
    entity: cache
    system: memcached
    role: up
    harmful: fall
    min_change: 0.5
    next_step: check that $name is running and reachable
  - title: share of connections in use
    names: [memcached_current_connections]
    query: $metric{$filter} / memcached_max_connections{$filter}
    entity: cache
    system: memcached
    role: usage
    unit: ratio
    min_change: 0.4
    limit: 1
    next_step: find the clients that hold the connections of $name, or raise its connection limit
  # A healthy cache is full and evicts steadily, so neither is a condition.
  - title: rate of evictions
    names: [memcached_items_evicted_total, memcached_evictions_total]
    query: irate($metric{$filter}[3m])
    entity: cache
    system: memcached
    role: errors
    unit: per_second
    min_change: 50
    next_step: find the keys that fill $name, or raise its memory limit
