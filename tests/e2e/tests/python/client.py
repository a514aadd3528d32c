"""Signs, creates, reads and watches with PyJWT and grpcio stubs generated from /proto.

Usage: client.py PROTO_DIRECTORY GENERATED_DIRECTORY CA_FILE ADDRESS CLUSTER REGION
with the keys of an API credential in PI_ACCESS_KEY and PI_SECRET_KEY.
Prints one JSON object; the Rust test compares it.
"""

import base64
import json
import os
import pathlib
import sys
import threading
import time

import grpc
import jwt
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from grpc_tools import protoc


def token(access_key: str, secret_key: str, audience: str) -> str:
    """Signs a token. The secret key is "pisk_" and an Ed25519 seed in unpadded base64url."""
    seed = base64.urlsafe_b64decode(secret_key.removeprefix("pisk_") + "=")
    now = int(time.time())
    claims = {"aud": audience, "iat": now, "exp": now + 300}
    key = Ed25519PrivateKey.from_private_bytes(seed)
    return jwt.encode(claims, key, algorithm="EdDSA", headers={"kid": access_key})


def generate(protos: pathlib.Path, out: pathlib.Path) -> None:
    """Generates the messages and stubs of the public services."""
    out.mkdir(parents=True, exist_ok=True)
    files = [str(path) for path in sorted(protos.glob("pi/*/v1/*.proto")) if "raft" not in path.parts]
    code = protoc.main(["protoc", f"-I{protos}", f"--python_out={out}", f"--grpc_python_out={out}", *files])
    if code != 0:
        raise SystemExit(f"protoc ended with {code}")
    sys.path.insert(0, str(out))


def main() -> None:
    protos, out, ca, address, cluster, region = sys.argv[1:7]
    generate(pathlib.Path(protos), pathlib.Path(out))
    from pi.regions.v1 import regions_pb2, regions_pb2_grpc
    from pi.secrets.v1 import secrets_pb2, secrets_pb2_grpc

    signed = token(os.environ["PI_ACCESS_KEY"], os.environ["PI_SECRET_KEY"], f"{cluster}/{region}")
    credential = [("authorization", f"Bearer {signed}")]
    payload = b'{"auths":{"registry.example.com":{"username":"bob","password":"python"}}}'
    authorities = grpc.ssl_channel_credentials(pathlib.Path(ca).read_bytes())
    with grpc.secure_channel(address, authorities) as channel:
        secrets = secrets_pb2_grpc.SecretsStub(channel)
        regions = regions_pb2_grpc.RegionsStub(channel)
        call = {"metadata": credential, "timeout": 20}

        def create(name: str):
            request = secrets_pb2.CreateRequest(region=region, name=name, payload=payload, labels={"by": "python"})
            return secrets.Create(request, **call)

        created = create("first").secret
        read = secrets.Access(secrets_pb2.AccessRequest(region=region, name="first"), **call)

        watch = secrets.Watch(secrets_pb2.WatchRequest(region=region), **call)
        kind = secrets_pb2.WatchResponse.Kind
        events = []
        for event in watch:
            events.append([kind.Name(event.kind), event.secret.name])
            if event.kind == kind.KIND_SYNCED:
                threading.Thread(target=create, args=("second",)).start()
            if event.secret.name == "second":
                break
        watch.cancel()

        try:
            create("first")
            refused = None
        except grpc.RpcError as error:
            # google.rpc.Status is not generated here, so only search its bytes.
            details = dict(error.trailing_metadata()).get("grpc-status-details-bin", b"")
            refused = [error.code().name, b"SECRET_EXISTS" in details, "first" in error.details()]

        listed = secrets.List(secrets_pb2.ListRequest(region=region, label_selector="by=python"), **call)
        quota = regions.GetRegion(regions_pb2.GetRegionRequest(region=region), **call)
        known = regions.ListRegions(regions_pb2.ListRegionsRequest(), timeout=20)
        print(
            json.dumps(
                {
                    "generation": created.generation,
                    "same_uid": created.uid == read.secret.uid,
                    "same_payload": read.payload == payload,
                    "events": events,
                    "refused": refused,
                    "listed": [secret.name for secret in listed.secrets],
                    "quota": [quota.secrets_used, quota.secrets_quota],
                    "regions": [known_region.name for known_region in known.regions],
                }
            )
        )


if __name__ == "__main__":
    main()
