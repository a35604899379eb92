mkdir -p stubs
protoc -I proto/proto --plugin=protoc-gen-grpc="$(command -v grpc_cpp_plugin)" \
    --cpp_out=stubs --grpc_out=stubs proto/proto/tenure/v1/*.proto proto/proto/google/api/*.proto
