"""Makes one call with a retry policy, and prints its status code and the number of attempts.

Usage: retries.py ADDRESS METHOD REGION SERVICE_CONFIG [--ca FILE] [--token TOKEN] [--id REQUEST_ID]
    [--reason]
The request has only the region and the name "absent". Without --ca, the channel is plaintext.
With --reason, it also prints the reason of an error.
"""

import argparse
import pathlib
import re

import grpc

parser = argparse.ArgumentParser()
for name in ["address", "method", "region", "config", "--ca", "--token", "--id"]:
    parser.add_argument(name)
parser.add_argument("--reason", action="store_true")
args = parser.parse_args()
attempts = 0
reasons = []


def sign(_context, done) -> None:
    """gRPC calls this once for each attempt."""
    global attempts
    attempts += 1
    done([("authorization", f"Bearer {args.token}")], None)


if args.ca:
    transport = grpc.ssl_channel_credentials(pathlib.Path(args.ca).read_bytes())
else:
    transport = grpc.local_channel_credentials()
credentials = grpc.composite_channel_credentials(transport, grpc.metadata_call_credentials(sign))

request = bytes([0x0A, len(args.region)]) + args.region.encode() + b"\x1a\x06absent"
with grpc.secure_channel(args.address, credentials, [("grpc.service_config", args.config)]) as channel:
    call = channel.unary_unary(f"/pi.secrets.v1.Secrets/{args.method}")
    try:
        call(request, metadata=[("pi-request-id", args.id)] if args.id else [], timeout=60)
        code = "OK"
    except grpc.RpcError as error:
        code = error.code().name
        # The reason is the first field of the detail google.rpc.ErrorInfo.
        details = dict(error.trailing_metadata()).get("grpc-status-details-bin", b"")
        reasons = re.findall(rb"ErrorInfo\x12.{1,2}?\n.([A-Z_]+)", details, re.DOTALL)
print(code, attempts, *(reason.decode() for reason in reasons if args.reason))
