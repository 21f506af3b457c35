version: "3.8"
services:
  site:
    image: busybox:1.36
    command: httpd -f -h /www
    stop_grace_period: 1s
    ports:
      - {target: 80, published: 8082, mode: ingress}
    configs:
      - {source: page, target: /www/index.html}
    networks: [mesh]
    deploy:
      replicas: 3
      placement:
        constraints: [node.labels.tier == web]
      resources:
        limits: {memory: 32M}
      update_config: {parallelism: 1, order: start-first}
  agent:
    image: busybox:1.36
    command: sleep 1d
    stop_grace_period: 1s
    networks: [mesh]
    deploy: {mode: global}
networks:
  mesh: {driver: overlay}
configs:
  page: {file: page.html}
