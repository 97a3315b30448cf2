# SPDX-License-Identifier: MIT
# The .deb and the .rpm. scripts/dist sets the variables and runs this at the top of the repository.
name: piko
arch: ${ARCH}
version: ${VERSION}
section: net
maintainer: The piko in Swift authors
license: >-
  MIT AND Apache-2.0 AND Apache-2.0 WITH Swift-exception AND BSD-2-Clause AND BSD-3-Clause AND
  GPL-3.0-or-later WITH GCC-exception-3.1 AND LGPL-2.1-or-later AND Unicode-3.0 AND Zlib
description: |
  Self-hosted reverse proxy for services behind NAT and firewalls.
  An agent next to a service opens a tunnel to a server, and clients reach the service through that server.
recommends:
  - ca-certificates
scripts:
  preinstall: scripts/package/preinstall
  postinstall: scripts/package/postinstall
  preremove: scripts/package/preremove
  postremove: scripts/package/postremove
overrides:
  rpm:
    depends: [/usr/sbin/useradd]
deb:
  predepends: [passwd]
rpm:
  buildhost: localhost
  group: Applications/Internet
contents:
  - src: ${FILES}
    dst: /usr
    type: tree
    expand: true
  - src: ../site-functions/_piko
    dst: /usr/share/zsh/vendor-completions/_piko
    type: symlink
    packager: deb
  - src: scripts/package/needrestart.conf
    dst: /etc/needrestart/conf.d/piko.conf
    type: config
    file_info: {mode: 0644}
    packager: deb
  - dst: /etc/piko
    type: dir
    file_info: {mode: 0750, group: piko}
