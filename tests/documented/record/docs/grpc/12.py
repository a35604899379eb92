channel = grpc.insecure_channel(
    "ipv4:127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420",
    options=[
        ("grpc.service_config", Path("service-config.json").read_text()),
        ("grpc.default_authority", "localhost"),
        ("grpc.keepalive_time_ms", 2000),
        ("grpc.keepalive_timeout_ms", 3000),
        ("grpc.http2.ping_timeout_ms", 3000),
        ("grpc.http2.max_pings_without_data", 0),
        ("grpc.use_local_subchannel_pool", 1),
    ],
)
