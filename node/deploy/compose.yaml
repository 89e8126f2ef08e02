# Three nodes and an hourly backup on one machine, with authentication and without TLS. See docs/operations/deployment.md.
name: pennon

x-node: &node
  build:
    context: ../..
    dockerfile: node/deploy/Dockerfile
    args: [PENNON_COMMIT]
  command: [serve]
  secrets: [operator-token]
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck:
    test: [CMD, curl, --fail, --silent, "http://127.0.0.1:7400/readyz"]
    interval: 5s
    start_period: 1m

x-settings: &settings
  PENNON_AUTOPILOT: "true"
  PENNON_JOIN: n1:7500,n2:7500,n3:7500
  # The traffic stays on this machine.
  PENNON_PLAINTEXT: "true"
  PENNON_LISTEN: 0.0.0.0:7400
  PENNON_PEER_LISTEN: 0.0.0.0:7500
  PENNON_DATA: /var/lib/pennon/data
  PENNON_ADMIN_TOKEN_FILE: /run/secrets/operator-token

services:
  n1:
    <<: *node
    environment:
      <<: *settings
      PENNON_NAME: n1
      PENNON_ADVERTISE: n1:7400
      PENNON_PEER_ADVERTISE: n1:7500
    ports: ["127.0.0.1:7400:7400"]
    volumes: ["n1:/var/lib/pennon"]
  n2:
    <<: *node
    environment:
      <<: *settings
      PENNON_NAME: n2
      PENNON_ADVERTISE: n2:7400
      PENNON_PEER_ADVERTISE: n2:7500
    ports: ["127.0.0.1:7401:7400"]
    volumes: ["n2:/var/lib/pennon"]
  n3:
    <<: *node
    environment:
      <<: *settings
      PENNON_NAME: n3
      PENNON_ADVERTISE: n3:7400
      PENNON_PEER_ADVERTISE: n3:7500
    ports: ["127.0.0.1:7402:7400"]
    volumes: ["n3:/var/lib/pennon"]
  backup:
    <<: *node
    # A failed run is repeated after a minute. The trap and `wait` let the container stop at once.
    entrypoint: [bash, -c]
    command:
      - |
        trap exit TERM
        while true; do
          if pennon backup pennon.backup --keep 168 --timeout 10m; then sleep 1h & else sleep 1m & fi
          wait
        done
    environment:
      PENNON_URL: http://n1:7400,http://n2:7400,http://n3:7400
      PENNON_TOKEN_FILE: /run/secrets/operator-token
    healthcheck: {test: [CMD, "true"], interval: 5s}
    depends_on: [n1, n2, n3]
    volumes: ["backups:/var/lib/pennon"]

volumes:
  backups:
  n1:
  n2:
  n3:

secrets:
  operator-token:
    file: ${PENNON_TOKEN_FILE:-~/.pennon/operator.token}
