mkdir -p stubs
protoc -I proto/proto --plugin=protoc-gen-grpc="$(command -v grpc_java_plugin)" \
    --java_out=stubs --grpc_out=stubs proto/proto/tenure/v1/*.proto proto/proto/google/api/*.proto
