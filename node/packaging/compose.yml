# Three nodes on one machine, with the Prometheus, Alertmanager and Grafana of dashboards/compose.yml.
# See docs/operating/install.md.
#
#   node/packaging/build
#   cd node/packaging
#   (umask 077 && echo "REDIS_PASSWORD=$(openssl rand -hex 24)" >.env)
#   docker compose up --detach
name: flotilla

# These services use the host's network, and scrape the HTTP ports that the nodes publish on its loopback address.
include:
  - ../../dashboards/compose.yml

x-container: &container
  image: flotilla:0.1.5
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-environment: &environment
  FLOTILLA_NODE_ID: auto
  FLOTILLA_DATA_DIR: /var/lib/flotilla/data
  FLOTILLA_JOIN: node1:7400,node2:7400,node3:7400
  FLOTILLA_LISTEN_HTTP: 0.0.0.0:7401
  FLOTILLA_LISTEN_RESP: 0.0.0.0:6380
  FLOTILLA_RESP_PASSWORD: ${REDIS_PASSWORD:?write it to the file .env, as docs/operating/install.md shows}
  FLOTILLA_CERTS_CA: /etc/flotilla/certs/ca.crt
  FLOTILLA_CERTS_CERT: /etc/flotilla/certs/node-any.crt
  FLOTILLA_CERTS_KEY: /etc/flotilla/certs/node-any.key
  # With these sizes, a node needs about 640 MiB of memory.
  FLOTILLA_STORAGE_MEMTABLE_BYTES: 32MiB
  FLOTILLA_STORAGE_CACHE_BYTES: 128MiB
  FLOTILLA_STORAGE_RING_BYTES: 256MiB

x-node: &node
  <<: *container
  environment: *environment
  restart: unless-stopped
  stop_grace_period: 1m
  depends_on:
    certificates:
      condition: service_completed_successfully

# The command line finds the administrator's certificate in ./certs.
x-client: &client
  <<: *container
  environment:
    FLOTILLA_ENDPOINTS: node1:7400,node2:7400,node3:7400
  volumes: ["admin:/var/lib/flotilla"]

services:
  # Builds the image, and creates the certificates that are missing. The nodes get neither the CA's key nor the
  # administrator's.
  certificates:
    <<: *container
    pull_policy: build
    build:
      context: ../../target/packages
      dockerfile: ../../node/packaging/Containerfile
    entrypoint: [sh, -ec]
    command:
      - |
        [ -e certs/ca.crt ] || flotilla cert ca
        [ -e certs/client.crt ] || flotilla cert client --name admin
        [ -e certs/node-any.crt ] || flotilla cert node --shared --host localhost --host 127.0.0.1
        cp --update certs/ca.crt certs/node-any.crt certs/node-any.key /etc/flotilla/certs
    volumes: ["admin:/var/lib/flotilla", "certs:/etc/flotilla/certs"]

  # Sentinel clients get the published ports. Remove --resp-advertise if they run in containers of this network.
  node1:
    <<: *node
    command: [start, "--advertise=node1:7400", "--resp-advertise=127.0.0.1:6380"]
    ports: ["127.0.0.1:6380:6380", "127.0.0.1:7401:7401"]
    volumes: ["node1:/var/lib/flotilla", "certs:/etc/flotilla/certs:ro"]

  node2:
    <<: *node
    command: [start, "--advertise=node2:7400", "--resp-advertise=127.0.0.1:6381"]
    ports: ["127.0.0.1:6381:6380", "127.0.0.1:7411:7401"]
    volumes: ["node2:/var/lib/flotilla", "certs:/etc/flotilla/certs:ro"]

  node3:
    <<: *node
    command: [start, "--advertise=node3:7400", "--resp-advertise=127.0.0.1:6382"]
    ports: ["127.0.0.1:6382:6380", "127.0.0.1:7421:7401"]
    volumes: ["node3:/var/lib/flotilla", "certs:/etc/flotilla/certs:ro"]

  # Creates the cluster, unless it exists.
  init:
    <<: *client
    command: [init, --if-new, --timeout=60s]
    restart: on-failure:5
    depends_on: [node1, node2, node3]

  # The command line, as in `docker compose run --rm flotilla status`. The profile keeps `up` from starting it.
  flotilla:
    <<: *client
    profiles: [tools]

volumes:
  admin:
  certs:
  node1:
  node2:
  node3:
