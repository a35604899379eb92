tenured check-config --config cluster-configs/node-1.toml
tenured serve --config cluster-configs/node-1.toml
