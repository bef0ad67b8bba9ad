# docs/operations/compose.md explains how to start, upgrade and restore this cluster.
name: atomix

x-server: &server
  # All services share the image that atomix-0 builds, so that the backup job has the servers' version.
  image: atomix:0.3.0
  # There is no public image, so don't look for this name on Docker Hub. To use an image from your own
  # registry, change `image`, and remove this line and `build`.
  pull_policy: never
  # Remove this to use your Docker daemon's logging driver.
  logging:
    driver: json-file
    options: { max-size: 10m, max-file: "5" }
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  mem_limit: 3g
  # A voter may take 25 s to hand its vote to a standby.
  stop_grace_period: 30s
  # Healthy means ready. The image has no curl, so bash sends the request.
  healthcheck:
    test:
      - CMD
      - bash
      - -c
      - exec 3<>/dev/tcp/127.0.0.1/9701 && printf 'GET /ready HTTP/1.0\r\n\r\n' >&3 && grep '^HTTP/1.. 200' <&3
    interval: 5s
    timeout: 5s
    start_period: 5m

x-settings: &settings
  ATOMIX_LISTEN: "0.0.0.0:8701"
  # Choose the name before the first start. It keeps servers and clients from using the wrong cluster.
  ATOMIX_CLUSTER_NAME: "production"
  ATOMIX_SEEDS: "atomix-0:8701,atomix-1:8701,atomix-2:8701"
  ATOMIX_DATA_DIR: "/var/lib/atomix"
  # A third of mem_limit.
  ATOMIX_MAX_STATE_MEMORY: "1GiB"
  ATOMIX_ADMIN: "0.0.0.0:9701"
  # An upgrade can be undone for a day, or until `atomix upgrade finish`.
  ATOMIX_HOLD_UPGRADES: "24h"
  ATOMIX_REQUIRE_AUTH: "true"
  # Each server issues its own certificate with this key. Don't give it to applications.
  ATOMIX_TLS_CA_KEY: "/etc/atomix/tls/ca.key"

# `atomix export` and `atomix import` need /tmp. It is a volume, because a tmpfs would count against mem_limit.
services:
  atomix-0:
    <<: *server
    build: { context: ../../.., dockerfile: docs/operations/deploy/Dockerfile }
    environment:
      <<: *settings
      ATOMIX_ADVERTISE: "atomix-0:8701"
    volumes: ["data-0:/var/lib/atomix", "./tls/servers:/etc/atomix/tls:ro", /tmp]
  atomix-1:
    <<: *server
    environment:
      <<: *settings
      ATOMIX_ADVERTISE: "atomix-1:8701"
    volumes: ["data-1:/var/lib/atomix", "./tls/servers:/etc/atomix/tls:ro", /tmp]
  atomix-2:
    <<: *server
    environment:
      <<: *settings
      ATOMIX_ADVERTISE: "atomix-2:8701"
    volumes: ["data-2:/var/lib/atomix", "./tls/servers:/etc/atomix/tls:ro", /tmp]

  # Makes one backup: docker compose run --rm backup
  backup:
    <<: *server
    profiles: [backup]
    restart: "no"
    healthcheck: { disable: true }
    # Writes a new file, verifies it, and only then removes the oldest.
    command: [backup, /var/lib/atomix, --keep, "14", --timeout, 5m]
    environment:
      ATOMIX_CLUSTER: "atomix-0:8701,atomix-1:8701,atomix-2:8701"
      ATOMIX_TLS_CA: "/etc/atomix/backup/ca.pem"
      ATOMIX_TLS_CERT: "/etc/atomix/backup/backup.pem"
      ATOMIX_TLS_KEY: "/etc/atomix/backup/backup.key"
    # A new volume gets the owner of this directory in the image.
    volumes: ["backups:/var/lib/atomix", "./tls/backup:/etc/atomix/backup:ro"]

volumes:
  backups:
  data-0:
  data-1:
  data-2:
