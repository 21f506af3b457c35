# The keys that no sample uses, and that must not be refused.
name: keys
services:
  stack:
    image: nginx
    ports: ["81", "8000-8002:82", "53:53/udp", "53:53", {target: 83, published: 83, mode: host, name: own}]
    expose: [90-92/udp]
    networks: [shared, inner]
    secrets: [{source: made_before, target: /key, mode: 0400}]
    configs: [made_before]
    deploy:
      replicas: 3
      endpoint_mode: vip
      labels: {kagero.dev/host: "shop.example.com:81"}
      update_config: {parallelism: 0, delay: 20m, order: start-first, failure_action: rollback, monitor: 5s}
      rollback_config: {parallelism: 1}
      restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3, window: 2m}
      resources: {limits: {cpus: "1.5", memory: 50M, pids: 9}, reservations: {cpus: "0.25", memory: 20M}}
      placement:
        constraints: [node.role == manager, node.hostname != n1, node.platform.arch==x86_64, node.labels.disk == ssd]
        preferences: [{spread: node.labels.zone}]
        max_replicas_per_node: 1
  agent:
    image: nginx
    deploy: {mode: global}
    privileged: true
    pid: host
    ipc: host
    init: true
    network_mode: host
    security_opt: ["seccomp:unconfined", apparmor=unconfined]
    volumes: ["/:/host:ro,rslave", "/etc/localtime:/etc/localtime:ro"]
  batch:
    image: nginx
    network_mode: none
    deploy: {mode: replicated-job, replicas: 2, update_config: {parallelism: 1, delay: 1s}}
  tuned:
    image: nginx
    annotations: {a: b}
    attach: false
    cap_add: [CHOWN]
    cap_drop: [ALL]
    cgroup: private
    cpu_quota: 50000
    cpu_shares: 512
    dns: 192.0.2.1
    dns_opt: [use-vc, "ndots:1"]
    dns_search: example.com
    domainname: example.com
    entrypoint: [""]
    command: [nginx]
    extra_hosts: ["nas:192.0.2.2", "six=2001:db8::1"]
    group_add: [5]
    healthcheck: {test: [CMD, "true"], start_period: 1m, start_interval: 500ms, timeout: 1s}
    hostname: mail.example.com
    labels: {"odd name": x, empty: ""}
    logging: {driver: json-file, options: {max-size: 1m}}
    mem_limit: 1g
    mem_reservation: 100m
    network_mode: bridge
    platform: linux/arm64/v8
    post_start: [{command: "true"}]
    pre_stop: [{command: "true"}]
    pull_policy: daily
    read_only: true
    scale: 2
    security_opt: [no-new-privileges]
    shm_size: 1g
    stop_grace_period: 90s
    sysctls: {net.core.somaxconn: 1024}
    tty: true
    ulimits: {memlock: -1}
    user: "1000:root"
    working_dir: /srv
    volumes:
      - made_before:/a:nocopy
      - {type: volume, source: moving, target: /b, volume: {subpath: part}}
      - {type: tmpfs, target: /c, tmpfs: {size: 1m, mode: 0700}}
      - {type: image, source: busybox, target: /d, image: {subpath: bin}}
      - ./keys.yaml:/e:ro,z
networks:
  shared: {external: true}
  inner: {driver: overlay, attachable: true, internal: true, ipam: {config: [{subnet: 172.28.0.0/16}]}}
volumes: {made_before: {external: true}, moving: {driver: local, labels: {kagero.dev/follow: "true"}}}
secrets: {made_before: {external: true}}
configs: {made_before: {external: true}}
