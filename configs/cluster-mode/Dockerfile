# The image for the Compose files here. Its build context is the root of the sources.
FROM rust:1-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --profile dist --locked --bin redoubt-node && strip target/dist/redoubt-node

FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends redis-tools && rm -rf /var/lib/apt/lists/* \
    && useradd --system --user-group redoubt && install -d -o redoubt -g redoubt /data
COPY --from=build /src/target/dist/redoubt-node /usr/local/bin/
COPY --chown=redoubt configs/cluster-mode/node.conf /etc/redoubt/
USER redoubt
WORKDIR /data
ENTRYPOINT ["redoubt-node", "/etc/redoubt/node.conf"]
