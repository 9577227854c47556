# Tells buf where imports start: etcd's files import each other without the name of their folder.
version: v2
modules:
  - path: .
    excludes: [etcd]
  - path: etcd
