# Each document is a project. The words after its name are names that its services try to reach.
# Its folder has conf/a, settings.json, an empty data/, and vars.env. `run` explains the variables.
--- # plain app
services: {app: {image: $IMAGE}}
--- # environment
services: {app: {image: $IMAGE, restart: unless-stopped, environment: [T_A=one two, "T_B=$$(x) $$HOME", T_EMPTY=, "T_C=${UNSET:-default}"]}}
--- # env-file
services: {app: {image: $IMAGE, env_file: vars.env, environment: {T_B: wins}}}
--- # command
services: {app: {image: $IMAGE, entrypoint: [/bin/sh, -c], command: ["echo \"$$0 $$PWD\" >/d/said; exec /serve", word], working_dir: /tmp}}
--- # user
services: {app: {image: $IMAGE, user: "1000:1000", group_add: ["44"], volumes: ["./data:/d/data", "one:/d/seeded"]}}
volumes: {one: {}}
--- # named-volume
services: {app: {image: $IMAGE, volumes: ["one:/d/v:z", "two:/d/seeded"]}}
volumes: {one: {driver: local}, two: {}}
--- # shared-volume
services: {app: {image: $IMAGE, volumes: ["one:/d/v"]}, db: {image: $IMAGE, volumes: ["one:/d/v:ro"]}}
volumes: {one: {}}
--- # anonymous-volume
services: {app: {image: $IMAGE, volumes: [/d/seeded]}}
--- # image-volume
services: {app: {image: $IMAGE_WITH_MORE}}
--- # bind
services: {app: {image: $IMAGE, volumes: ["./data:/d/data", "./conf:/d/conf:ro"]}}
--- # bind-missing
services: {app: {image: $IMAGE, volumes: ["./new/deep:/d/new", "./plugins:/d/plugins:ro"]}}
--- # bind-file
services: {app: {image: $IMAGE, volumes: ["./settings.json:/d/settings.json", "./conf/a:/d/a:ro,Z"]}}
--- # bind-nested
services: {app: {image: $IMAGE, volumes: ["./data:/d/data"]}, db: {image: $IMAGE, volumes: ["./data/db:/d/db"]}}
--- # bind-absolute
services: {app: {image: $IMAGE, volumes: ["$ELSEWHERE/a:/d/a"]}, db: {image: $IMAGE, volumes: ["$ELSEWHERE/a:/d/a"]}}
--- # bind-option
services: {app: {image: $IMAGE, volumes: ["one:/d/v"]}}
volumes: {one: {driver_opts: {type: none, o: bind, device: $ELSEWHERE}}}
--- # read-only
services: {app: {image: $IMAGE, read_only: true, tmpfs: [/tmp, /d/scratch], security_opt: ["no-new-privileges:true"], cap_drop: [ALL], init: true}}
--- # secrets
services: {app: {image: $IMAGE, secrets: [{source: s, target: /d/s}], configs: [{source: c, target: /d/c}]}}
secrets: {s: {file: ./settings.json}}
configs: {c: {content: "text\n"}}
--- # ports
services: {app: {image: $IMAGE, ports: ["$PORT:8080"]}}
--- # loopback-port
services: {app: {image: $IMAGE, ports: ["127.0.0.1:$PORT:8080"]}}
--- # address-port
services: {app: {image: $IMAGE, ports: ["$ADDRESS:$PORT:8080"]}}
--- # host-network
services: {app: {image: $IMAGE, network_mode: host, environment: {LISTEN: $PORT}}}
--- # expose db
services: {app: {image: $IMAGE}, db: {image: $IMAGE, expose: [8080]}}
--- # names events_db photos_db_$SIDE store 2fa
services:
  app: {image: $IMAGE}
  events_db: {image: $IMAGE, container_name: photos_db_$SIDE, hostname: store}
  2fa: {image: $IMAGE}
--- # aliases sql db.internal linked
services: {app: {image: $IMAGE, links: ["db:linked"]}, db: {image: $IMAGE, networks: {default: {aliases: [sql, db.internal]}}}}
--- # networks app db proxy
services: {proxy: {image: $IMAGE, networks: [front]}, app: {image: $IMAGE, networks: [front, back]}, db: {image: $IMAGE, networks: [back]}}
networks: {front: {driver: bridge}, back: {internal: true}}
--- # borrowed-network vpn localhost
services:
  vpn: {image: $IMAGE_WITH_MORE, environment: {LISTEN: "9000"}, cap_add: [NET_ADMIN], devices: ["/dev/net/tun:/dev/net/tun"], ports: ["$PORT:8080"]}
  app: {image: $IMAGE, network_mode: "service:vpn", depends_on: {vpn: {condition: service_healthy}}}
  db: {image: $IMAGE}
--- # health db
services:
  app: {image: $IMAGE, depends_on: {db: {condition: service_healthy}}}
  db: {image: $IMAGE, healthcheck: {test: "wget -qO- localhost:8080/who", interval: 1s, start_period: 30s}}
--- # migration
services:
  app: {image: $IMAGE, volumes: ["one:/d/v"], depends_on: {migrate: {condition: service_completed_successfully}}}
  migrate: {image: $IMAGE, volumes: ["one:/d/v"], command: [cp, /version, /d/v/schema]}
volumes: {one: {}}
--- # limits
services:
  app:
    image: $IMAGE
    labels: {com.centurylinklabs.watchtower.enable: "true"}
    logging: {options: {max-size: 1m}}
    sysctls: {net.ipv4.ip_unprivileged_port_start: 0}
    deploy: {resources: {limits: {memory: 64M}}}
--- # devices outside
services: {app: {image: $IMAGE, cap_add: [SYS_ADMIN], extra_hosts: ["outside:127.0.0.1"], devices: ["/dev/full:/dev/other"]}}
