# From the root of the repository: docker build -f docs/operations/deploy/Dockerfile -t atomix:0.3.0 .
# Configure a server with ATOMIX_* variables, and set ATOMIX_DATA_DIR to the volume. See compose.yaml.
FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --profile dist --locked -p atomix-cli --features etcd

FROM debian:bookworm-slim
RUN install -d -o 10001 -g 10001 -m 0700 /var/lib/atomix
COPY --from=build /src/target/dist/atomix /usr/local/bin/atomix
VOLUME /var/lib/atomix
USER 10001:10001
EXPOSE 8701 9701
ENTRYPOINT ["atomix"]
CMD ["serve"]
