# Builds the same two images as `cargo xtask image`, with a container engine:
#   docker build --target chatd --tag localhost/chatd:0.1.6 .
#   docker build --target chat-operator --tag localhost/chat-operator:0.1.6 .

FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --locked --workspace --profile dist --bin chatd --bin chatctl --bin chat-operator
# /rootfs gets the shared libraries, the CA bundle and the user that both images need.
RUN set -eu; \
    mkdir -p /programs /rootfs/etc; \
    for name in chatd chatctl chat-operator; do strip -o "/programs/$name" "target/dist/$name"; done; \
    for file in $(ldd /programs/* | grep -o '/[^ ]* (0x' | cut -d' ' -f1 | sort -u) /etc/ssl/certs/ca-certificates.crt; do \
        cp --parents --dereference "$file" /rootfs; \
    done; \
    printf 'root:x:0:0::/:/sbin/nologin\nnonroot:x:65532:65532::/:/sbin/nologin\n' >/rootfs/etc/passwd; \
    echo 'hosts: files dns' >/rootfs/etc/nsswitch.conf

FROM scratch AS base
COPY --from=build /rootfs /
ENV PATH=/usr/bin
USER 65532:65532
LABEL org.opencontainers.image.licenses=Apache-2.0

FROM base AS chat-operator
COPY --from=build /programs/chat-operator /usr/bin/
ENTRYPOINT ["/usr/bin/chat-operator"]

FROM base AS chatd
COPY --from=build /programs/chatd /programs/chatctl /usr/bin/
ENTRYPOINT ["/usr/bin/chatd"]
