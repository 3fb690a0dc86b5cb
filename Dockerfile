# The image for nodes and Sentinels of both modes, and for the proxy; docs/installing.md describes it.
#
#     docker build -t redoubt .
#     docker build -t redoubt --build-context programs=target/dist .    # with the programs that `make` has built

# The base needs a C library that is no older than the builder's, and redis-cli and ca-certificates or else apt-get.
ARG BASE=docker.io/library/debian:bookworm-slim
ARG BUILDER=docker.io/library/rust:1-bookworm

FROM $BUILDER AS build
WORKDIR /src
COPY . .
# The context has no .git, so the commit is passed: --build-arg REDOUBT_COMMIT=$(git rev-parse HEAD)
ARG REDOUBT_COMMIT
RUN cargo build --profile dist --locked --bin redoubt-node --bin redoubt-sentinel --bin redoubtctl --bin redoubt-proxy \
    && cd target/dist && strip --strip-debug redoubt-node redoubt-sentinel redoubtctl redoubt-proxy

# A build context of this name replaces this stage, and nothing is compiled then.
FROM scratch AS programs
COPY --from=build /src/target/dist/redoubt-node /src/target/dist/redoubt-sentinel /src/target/dist/redoubtctl \
    /src/target/dist/redoubt-proxy /

FROM $BASE
# The ids are fixed, since volumes outlive an image.
RUN { command -v redis-cli || { apt-get update && apt-get install -y --no-install-recommends ca-certificates redis-tools; }; } \
    && rm -rf /var/lib/apt/lists/* \
    && groupadd --gid 999 redoubt && useradd --system --uid 999 --gid redoubt redoubt \
    && install -d -o redoubt -g redoubt /data /etc/redoubt /run/redoubt
COPY --from=programs /redoubt-node /redoubt-sentinel /redoubtctl /redoubt-proxy /usr/local/bin/
COPY packaging/image/redoubt-start packaging/image/redoubt-healthy /usr/local/bin/
COPY --chown=redoubt configs/cluster-mode/node.conf /etc/redoubt/
# A master that is stopped has a replica take over first.
ENV REDOUBT_SHUTDOWN_ON_SIGTERM=failover
USER redoubt
WORKDIR /data
ENTRYPOINT ["redoubt-start"]
