# SPDX-License-Identifier: MIT
# The container image: the program, root certificates and the licence notices.
# Usage, from the top of the repository: docker build -f docker/Dockerfile -t piko .
ARG BASE=docker.io/library/swift:6.3-bookworm

FROM ${BASE} AS build
RUN apt-get -qq update && apt-get -qq install -y --no-install-recommends ca-certificates make python3
WORKDIR /piko
COPY . .
RUN make dist-program && docker/rootfs /files ".build/$(dpkg --print-architecture)/piko" && mkdir /state

FROM scratch
ARG VERSION=dev
LABEL org.opencontainers.image.title="piko" \
    org.opencontainers.image.description="Self-hosted reverse proxy for services behind NAT and firewalls" \
    org.opencontainers.image.licenses="MIT AND Apache-2.0 AND Apache-2.0 WITH Swift-exception AND BSD-2-Clause AND \
BSD-3-Clause AND GPL-3.0-or-later WITH GCC-exception-3.1 AND LGPL-2.1-or-later AND Unicode-3.0 AND Zlib AND MPL-2.0" \
    org.opencontainers.image.version="${VERSION}"
COPY --from=build /files /
# A new volume at this path gets its owner from the image.
COPY --from=build --chown=65532:65532 /state /var/lib/piko
USER 65532:65532
EXPOSE 8000 8001 8002 8003
ENTRYPOINT ["/piko"]
