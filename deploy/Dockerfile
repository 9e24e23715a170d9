# syntax=docker/dockerfile:1
# Two-stage build: the final image adds only the binary, its license, notices and SBOM, CA certificates and OpenSSL to the base image.
FROM rust:1.95-slim-bookworm AS build
RUN apt-get update \
    && apt-get install --yes --no-install-recommends g++ libclang-14-dev libssl-dev make nodejs npm pkg-config python3 \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
# The build context has no Git repository, so `make image` passes the commit.
ARG TRICORD_COMMIT=unknown
# The cache mounts preserve the compiled RocksDB and dependencies between builds.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/cache \
    TRICORD_CACHE=/cache TRICORD_UI_REQUIRED=1 make build-dist COMMIT="$TRICORD_COMMIT" \
    && deploy/packages/stage.sh /cache/target/release/tricord /staged

FROM debian:bookworm-slim
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates libssl3 \
    && rm -rf /var/lib/apt/lists/* \
    && groupadd --gid 17300 tricord \
    && useradd --uid 17300 --gid 17300 --no-create-home --home-dir /var/lib/tricord tricord \
    && install --directory --owner tricord --group tricord /var/lib/tricord
ARG TRICORD_COMMIT=unknown
LABEL org.opencontainers.image.title=tricord \
    org.opencontainers.image.revision=$TRICORD_COMMIT
COPY --from=build /src/LICENSE /staged/third-party-notices.txt /staged/sbom.cdx.json /usr/share/doc/tricord/
COPY --from=build /staged/tricord /usr/local/bin/tricord
USER 17300:17300
WORKDIR /var/lib/tricord
VOLUME /var/lib/tricord
EXPOSE 7300 7301 4317 4318
# Listen on all interfaces, because the default loopback addresses are unreachable from outside the container.
ENV TRICORD_DATA_DIR=/var/lib/tricord \
    TRICORD_HTTP_LISTEN=0.0.0.0:7300 \
    TRICORD_RPC_LISTEN=0.0.0.0:7301 \
    TRICORD_OTLP_GRPC_LISTEN=0.0.0.0:4317 \
    TRICORD_OTLP_HTTP_LISTEN=0.0.0.0:4318
ENTRYPOINT ["tricord"]
