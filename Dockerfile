# The image of Millrace. `docker compose up --build` builds it from source; `--build-arg BIN=prebuilt`
# takes dist/millrace instead. That needs an empty folder dist/data, and the licence notices:
# `deploy/collect-licenses dist/millrace dist/licenses`.
# `--build-arg RUNTIME=IMAGE` chooses another base, even `scratch`:
# the binary is then static, and has no GSSAPI, and the image lacks the paths of Kafka's images.
# `--build-arg MILLRACE_COMMIT=$(git rev-parse HEAD)` gives `millrace --version` its commit.
ARG RUST=rust:1.100-slim-bookworm
ARG RUNTIME=minimal
ARG BIN=source

FROM ${RUST} AS source
WORKDIR /src
RUN apt-get update && apt-get install -y --no-install-recommends build-essential
COPY . .
ARG RUNTIME
ARG MILLRACE_COMMIT
# The target is this machine's. Naming it keeps RUSTFLAGS from the macros, which cannot be static.
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    if [ "$RUNTIME" != minimal ]; then export RUSTFLAGS="-C target-feature=+crt-static"; fi \
    && target=$(rustc --print host-tuple) \
    && cargo build --release --locked --package millrace-cli --target "$target" \
    && mkdir -p /out/data && strip -o /out/millrace "target/$target/release/millrace" \
    && deploy/collect-licenses /out/millrace /out/licenses

FROM scratch AS prebuilt
COPY dist/ /out/

FROM ${BIN} AS bin

FROM debian:bookworm-slim AS packages
RUN apt-get update \
    && apt-get install -y --no-install-recommends busybox ca-certificates libgssapi-krb5-2 netcat-openbsd
COPY deploy /deploy
COPY --from=bin --chmod=755 /out/millrace /millrace
RUN /deploy/image/collect-root /out && /deploy/image/add-kafka-layout /out /millrace

FROM scratch AS minimal
COPY --from=packages /out/ /

FROM ${RUNTIME} AS runtime
COPY --from=bin --chown=10001:10001 /out/data /data
COPY --from=bin --chmod=755 /out/millrace /usr/local/bin/millrace
COPY --from=bin /out/licenses /usr/share/doc/millrace/licenses
ENV MILLRACE_DEFAULT_LOG_DIRS=/data MILLRACE_DEFAULT_MILLRACE_HTTP_LISTENER=0.0.0.0:9644
ENV KAFKA_HOME=/opt/kafka
USER 10001:10001
VOLUME /data
EXPOSE 9092 9644
ENTRYPOINT ["/usr/local/bin/millrace", "entrypoint"]
CMD ["start"]
