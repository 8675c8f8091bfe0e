"""Calls a port between nodes with grpcio, and prints the results as JSON. The messages come from proto/cluster/link.proto.

    grpc_peer.py ADDRESS PLANE OWN_NODE OTHER_NODE [CA [CERTIFICATE KEY]]
"""

import json
import queue
import struct
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc

sys.path.append(str(Path(__file__).resolve().parents[4] / "proto/cluster"))
link = grpc.protos("link.proto")

OPEN = "/chronik.link.Link/Open"
HELLO, WELCOME, PING, PONG = 1, 2, 3, 4
MAGIC = int.from_bytes(b"CHRONIK\x01", "big")
# Kind, flags, two reserved bytes, length of the body, number.
HEAD = struct.Struct(">BBxxIQ")
TIMEOUT_SECONDS = 120
OLDEST_PEER_RELEASE = "0.5.0"


def frame(kind: int, number: int, body: bytes) -> bytes:
    return HEAD.pack(kind, 0, len(body), number) + body


def frames(messages: Iterator[bytes]) -> Iterator[tuple[int, int, bytes]]:
    received = b""
    for message in messages:
        received += message
        while len(received) >= HEAD.size:
            kind, _, length, number = HEAD.unpack_from(received)
            end = HEAD.size + length
            if len(received) < end:
                break
            yield kind, number, received[HEAD.size : end]
            received = received[end:]


def probe(channel: grpc.Channel, plane: str, own: int, other: int) -> str:
    """Opens a lane that belongs to no session. The node sends its pings back."""
    hello = link.Hello(
        protocol_version=1,
        release=OLDEST_PEER_RELEASE,
        node_id=own,
        to=other,
        directory_id=bytes(16),
        plane=plane,
        transport="grpc",
        lanes=3,
        is_probe=True,
    )
    outgoing: queue.Queue[bytes | None] = queue.Queue()
    outgoing.put(frame(HELLO, MAGIC, hello.SerializeToString()))
    call = channel.stream_stream(OPEN)(iter(outgoing.get, None), timeout=TIMEOUT_SECONDS)
    incoming = frames(call)
    try:
        kind, number, body = next(incoming)
        assert (kind, number) == (WELCOME, MAGIC)
        welcome = link.Welcome.FromString(body)
        if welcome.refusal:
            return str(welcome.refusal)
        # Two frames in two messages, with different boundaries.
        large = bytes(range(256)) * 256
        pings = frame(PING, 1, b"") + frame(PING, 2, large)
        for message in pings[:20], pings[20:], b"":
            outgoing.put(message)
    finally:
        outgoing.put(None)
    assert list(incoming) == [(PONG, 1, b""), (PONG, 2, large)]
    return f"node {welcome.node_id} over {welcome.transport}: {call.code().name}"


def codec(channel: grpc.Channel) -> str:
    """Only tonic refuses a compressed call before its first message."""
    call = channel.stream_stream(OPEN)(iter([]), timeout=TIMEOUT_SECONDS, compression=grpc.Compression.Gzip)
    code = str(call.code().name)
    return {"UNIMPLEMENTED": "tonic", "OK": "direct"}.get(code, code)


def outcome(call: Callable[[], str]) -> str:
    try:
        return call()
    except grpc.RpcError as error:
        print(error, file=sys.stderr)
        return str(error.code().name)


def main(address: str, plane: str, own: str, other: str, *files: str) -> None:
    options = [("grpc.enable_http_proxy", 0)]
    if files:
        pem = zip(["root_certificates", "certificate_chain", "private_key"], (Path(file).read_bytes() for file in files))
        channel = grpc.secure_channel(address, grpc.ssl_channel_credentials(**dict(pem)), options)
    else:
        channel = grpc.insecure_channel(address, options)
    health, request = health_pb2_grpc.HealthStub(channel), health_pb2.HealthCheckRequest
    name = health_pb2.HealthCheckResponse.ServingStatus.Name
    calls: dict[str, Callable[[], str]] = {
        "check": lambda: name(health.Check(request(), TIMEOUT_SECONDS).status),
        "unknown": lambda: name(health.Check(request(service="other"), TIMEOUT_SECONDS).status),
        "watch": lambda: name(next(health.Watch(request(service="chronik.link.Link"), TIMEOUT_SECONDS)).status),
        "lane": lambda: probe(channel, plane, int(own), int(other)),
        "codec": lambda: codec(channel),
    }
    with channel:
        print(json.dumps({key: outcome(call) for key, call in calls.items()}))


if __name__ == "__main__":
    if len(sys.argv) < 5:
        sys.exit(__doc__)
    main(*sys.argv[1:])
