# The project that the judge runs. Its image has the user `keeper`, who owns /srv/data.
name: meaning
x-base: &base {image: "busybox:1.36", init: true}
services:
  db:
    <<: *base
    command: sh -c 'sleep 2; httpd -h /srv/data; touch /srv/data/healthy; exec sleep 9999'
    user: keeper
    container_name: main
    healthcheck: {test: 'test "$$(ls /srv/data/healthy)"', interval: 1s, retries: 1}
    networks: {back: {aliases: [sql]}}
    volumes: ["data:/srv/data"]
    secrets: [{source: token, uid: "70", mode: 0400}]
  migrate:
    <<: *base
    command: sh -c 'wget -qO- db >>/shared/migrated'
    depends_on: {db: {condition: service_healthy}}
    networks: [back]
    volumes: ["data:/shared"]
  web:
    <<: *base
    command: sh -c 'cp /shared/migrated /at-start; exec httpd -f -h /site'
    environment: {A: wrong, PRICE: $$(A) $$$$ $$A}
    depends_on: {migrate: {condition: service_completed_successfully}}
    links: ["db:linked"]
    expose: [80]
    networks: [back, front]
    volumes: ["data:/shared:ro", "other:/other", "./site:/site", "./tools:/tools:ro", /srv/data]
    tmpfs: /scratch:size=1m
    configs: [note]
  guest:
    <<: *base
    command: httpd -f -h /srv/data
    networks: [front]
    volumes: ["other:/srv/data"]
    ports: ["8081:80"]
networks: {back: {internal: true}, front: {}}
volumes: {data: {}, other: {}}
secrets: {token: {file: token}}
configs: {note: {content: a$$b}}
