# Builds the same two images as `cargo xtask image`, with a container engine:
#   docker build --target chatd --tag localhost/chatd:0.1.7 .
#   docker build --target chat-operator --tag localhost/chat-operator:0.1.7 .

FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo xtask image
# Each archive has one layer, which is the whole file system.
RUN set -eu; \
    for name in chatd chat-operator; do \
        layer=$(tar -xOf "target/images/$name.tar" manifest.json | sed 's/.*"Layers":\["\([^"]*\)".*/\1/'); \
        tar -xOf "target/images/$name.tar" "$layer" >layer; \
        mkdir -p "/rootfs/$name"; \
        tar -xf layer -C "/rootfs/$name"; \
    done

FROM scratch AS base
ENV PATH=/usr/bin CHAT_IN_IMAGE=1
USER 65532:65532
LABEL org.opencontainers.image.licenses=Apache-2.0

FROM base AS chat-operator
COPY --from=build /rootfs/chat-operator /
ENTRYPOINT ["/usr/bin/chat-operator"]

FROM base AS chatd
COPY --from=build /rootfs/chatd /
ENTRYPOINT ["/usr/bin/chatd"]
CMD ["--auto-configure"]
