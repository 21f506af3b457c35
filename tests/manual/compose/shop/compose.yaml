x-service: &service
  image: busybox:1.36
  stop_grace_period: 1s

services:
  store:
    <<: *service
    command: httpd -f -h /data
    networks: [back]
    volumes: [data:/data]

  migrate:
    <<: *service
    command: sh -c 'sleep 3; echo "schema $SCHEMA"; [ $SCHEMA != broken ] && echo $SCHEMA >>/data/schema'
    networks: [back]
    volumes: [data:/data]

  web:
    build: web
    stop_grace_period: 1s
    depends_on:
      store: {condition: service_started}
      migrate: {condition: service_completed_successfully}
    networks: [front, back]
    ports: ["8081:80"]
    secrets: [token]

  visitor:
    <<: *service
    command: sleep 1d
    depends_on: [web]
    networks: [front]
    profiles: [debug]

networks: {front: , back: }
volumes: {data: }
secrets:
  token: {environment: TOKEN}
