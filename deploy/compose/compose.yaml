# Two regions of three nodes and a gateway on one machine. How to start and use it: ../README.md.
# Only for evaluation and tests: all nodes of a region on one machine fail together.

x-server: &server
  image: pi-secrets:${PI_TAG:-dev}
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # Long enough for a node to transfer leadership and finish running requests.
  stop_grace_period: 30s
  logging: &logging
    driver: json-file
    options: {max-size: 10m, max-file: "3"}

x-node: &node
  <<: *server
  command: [serve, --config, /etc/pi/pi-region.toml]
  depends_on:
    setup: {condition: service_completed_successfully}

services:
  # Creates keys, certificates and data directories once; see setup.sh. If it fails on an existing
  # stack, the volumes are under another project name: correct that name in `.env`.
  setup:
    image: pi-secrets-setup:${PI_TAG:-dev}
    command: [/setup.sh]
    network_mode: none
    logging: *logging
    volumes:
      - ./setup.sh:/setup.sh:ro
      - ./cluster:/cluster
      - us-central1-1:/disks/us-central1-1
      - us-central1-2:/disks/us-central1-2
      - us-central1-3:/disks/us-central1-3
      - eu-west1-1:/disks/eu-west1-1
      - eu-west1-2:/disks/eu-west1-2
      - eu-west1-3:/disks/eu-west1-3
      - us-central1-4:/disks/us-central1-4

  us-central1-1:
    <<: *node
    volumes:
      - ./cluster/nodes/us-central1-1:/etc/pi:ro
      - us-central1-1:/var/lib/pi-region

  us-central1-2:
    <<: *node
    volumes:
      - ./cluster/nodes/us-central1-2:/etc/pi:ro
      - us-central1-2:/var/lib/pi-region

  us-central1-3:
    <<: *node
    volumes:
      - ./cluster/nodes/us-central1-3:/etc/pi:ro
      - us-central1-3:/var/lib/pi-region

  eu-west1-1:
    <<: *node
    volumes:
      - ./cluster/nodes/eu-west1-1:/etc/pi:ro
      - eu-west1-1:/var/lib/pi-region

  eu-west1-2:
    <<: *node
    volumes:
      - ./cluster/nodes/eu-west1-2:/etc/pi:ro
      - eu-west1-2:/var/lib/pi-region

  eu-west1-3:
    <<: *node
    volumes:
      - ./cluster/nodes/eu-west1-3:/etc/pi:ro
      - eu-west1-3:/var/lib/pi-region

  # Replaces a node that lost its disk; see ../README.md.
  us-central1-4:
    <<: *node
    profiles: [spare]
    volumes:
      - ./cluster/nodes/us-central1-4:/etc/pi:ro
      - us-central1-4:/var/lib/pi-region

  gateway:
    <<: *server
    entrypoint: [/usr/bin/pi-gateway]
    command: [--config, /pi-gateway.toml]
    depends_on:
      setup: {condition: service_completed_successfully}
    ports: ["127.0.0.1:${PI_PORT:-7100}:7100"]
    volumes:
      - ./pi-gateway.toml:/pi-gateway.toml:ro
      - ./cluster/gateway:/etc/pi:ro

  # Start the kubelet after creating its credential; see ../README.md.
  kubelet:
    <<: *server
    profiles: [kubelet]
    entrypoint: [/usr/bin/pi-kubelet]
    command: [--config, /pi-kubelet.toml]
    depends_on:
      setup: {condition: service_completed_successfully}
    volumes:
      - ./pi-kubelet.toml:/pi-kubelet.toml:ro
      - ./cluster/kubelet:/etc/pi:ro
      - kubelet:/var/lib/pi-kubelet

volumes:
  us-central1-1:
  us-central1-2:
  us-central1-3:
  eu-west1-1:
  eu-west1-2:
  eu-west1-3:
  us-central1-4:
  kubelet:
