"""A container runtime that has no containers, at the socket that its argument names.

A kubelet sends no heartbeat until a runtime says that it is ready. The numbers are those of the fields in the
Container Runtime Interface, and every call that is not listed gets an empty message.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

import grpc

Message = list[tuple[int, "int | str | Message"]]

FILE_SYSTEM: Message = [(1, time.time_ns()), (2, [(1, "/run")]), (3, [(1, 1)]), (4, [(1, 1)])]
CGROUPFS = 1
REPLIES: dict[str, Message] = {
    "Version": [(1, "0.1.0"), (2, "none"), (3, "0.0.0"), (4, "v1")],
    "Status": [(1, [(1, [(1, "RuntimeReady"), (2, True)]), (1, [(1, "NetworkReady"), (2, True)])])],
    "RuntimeConfig": [(1, [(1, CGROUPFS)])],
    "ImageFsInfo": [(1, FILE_SYSTEM), (2, FILE_SYSTEM)],
}


def encode_number(number: int) -> bytes:
    encoded = bytearray()
    while number > 0x7F:
        number, low = divmod(number, 0x80)
        encoded.append(0x80 + low)
    return bytes([*encoded, number])


def encode(message: Message) -> bytes:
    encoded = b""
    for field, value in message:
        if isinstance(value, int):
            encoded += encode_number(field * 8) + encode_number(value)
        else:
            content = value.encode() if isinstance(value, str) else encode(value)
            encoded += encode_number(field * 8 + 2) + encode_number(len(content)) + content
    return encoded


class Handler(grpc.GenericRpcHandler):
    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler:
        reply = encode(REPLIES.get(details.method.split("/")[-1], []))
        return grpc.unary_unary_rpc_method_handler(lambda _request, _context: reply)


if __name__ == "__main__":
    server = grpc.server(ThreadPoolExecutor(max_workers=2), [Handler()])
    server.add_insecure_port(f"unix:{sys.argv[1]}")
    server.start()
    server.wait_for_termination()
