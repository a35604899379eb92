pip install grpcio-tools googleapis-common-protos
mkdir -p stubs
python -m grpc_tools.protoc -I proto/proto --python_out=stubs --grpc_python_out=stubs \
    proto/proto/tenure/v1/*.proto
