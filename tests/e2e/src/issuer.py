"""An OIDC issuer on loopback, and GitHub Actions' token service. PyJWT signs the tokens.

Prints its URL, then answers one JSON command per line of standard input. See issuer.rs.
"""

import base64
import datetime
import http.server
import ipaddress
import json
import ssl
import sys
import threading
import time
import urllib.parse

import jwt
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

directory = sys.argv[1]
keys = {}
state = {"published": [], "fault": None, "use": "sig", "github": {}, "fetches": 0, "issued": 0}


def key(name):
    """The key with this id, whose first letters give its type."""
    if name not in keys:
        keys[name] = {
            "rsa": lambda: rsa.generate_private_key(65537, 2048),
            "p25": lambda: ec.generate_private_key(ec.SECP256R1()),
            "p38": lambda: ec.generate_private_key(ec.SECP384R1()),
            "p52": lambda: ec.generate_private_key(ec.SECP521R1()),
            "ed2": ed25519.Ed25519PrivateKey.generate,
        }[name[:3]]()
    return keys[name]


def jwk(name):
    public = key(name).public_key()
    if not name.startswith("p"):
        kind = jwt.algorithms.RSAAlgorithm if name.startswith("rsa") else jwt.algorithms.OKPAlgorithm
        return {**json.loads(kind.to_jwk(public)), "kid": name}

    length = (public.key_size + 7) // 8

    # Older versions of PyJWT drop the leading zeros of a coordinate.
    def text(number):
        return base64.urlsafe_b64encode(number.to_bytes(length, "big")).rstrip(b"=").decode()

    point = public.public_numbers()
    return {"kty": "EC", "crv": f"P-{public.key_size}", "x": text(point.x), "y": text(point.y), "kid": name}


def sign(claims, by="rsa1", alg="RS256", kid=None, age=0, life=300):
    now = int(time.time()) - age
    claims = {"iss": url, "iat": now, "exp": now + life, **claims}
    if claims["iss"] is None:
        del claims["iss"]
    secret = {"none": None, "HS256": json.dumps(jwk(by))}.get(alg, key(by))
    return jwt.api_jws.encode(json.dumps(claims).encode(), secret, alg, {"kid": kid or by})


def write_certificates():
    def certificate(name, subject_key, extension):
        def named(text):
            return x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, text)])

        now, day = datetime.datetime.now(datetime.timezone.utc), datetime.timedelta(days=1)
        builder = x509.CertificateBuilder(
            named("ca"), named(name), subject_key.public_key(), x509.random_serial_number(), now - day, now + day
        )
        signed = builder.add_extension(extension, False).sign(key("p256-ca"), hashes.SHA256())
        return signed.public_bytes(serialization.Encoding.PEM)

    server = key("p256-server")
    address = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
    private = server.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    with open(f"{directory}/ca.crt", "wb") as file:
        file.write(certificate("ca", key("p256-ca"), x509.BasicConstraints(True, None)))
    with open(f"{directory}/server.pem", "wb") as file:
        file.write(certificate("issuer", server, address) + private)


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        request = urllib.parse.urlparse(self.path)
        if request.path == "/token":
            self.github(urllib.parse.parse_qs(request.query)["audience"][0])
        elif request.path == "/keys":
            state["fetches"] += 1
            self.keys(state["fault"])
        else:
            self.answer(200, {"issuer": url, "jwks_uri": f"{url}/keys"})

    def github(self, audience):
        if self.headers["Authorization"] != "Bearer request-token":
            return self.answer(401, {})
        state["issued"] += 1
        if state["github"].pop("hang_once", False):
            time.sleep(60)
        options = state["github"]
        self.answer(200, {"value": sign(**{**options, "claims": {**options["claims"], "aud": audience}})})

    def keys(self, fault):
        document = {"keys": [{**jwk(name), "use": state["use"]} for name in state["published"]]}
        if fault == "slow":
            time.sleep(60)
        if fault == "huge":
            document["padding"] = "x" * 1_000_000
        self.answer({"down": 503, "redirect": 302}.get(fault, 200), document)

    def answer(self, status, document):
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("Location", f"{url}/keys")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


write_certificates()
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(f"{directory}/server.pem")
server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.handle_error = lambda *_: None
url = f"https://127.0.0.1:{server.server_port}"
threading.Thread(target=server.serve_forever, daemon=True).start()
print(json.dumps(url), flush=True)

for line in sys.stdin:
    command = json.loads(line)
    for name in command.get("set", {}).get("published", []):
        key(name)
    state.update(command.get("set", {}))
    print(json.dumps(sign(**command["sign"]) if "sign" in command else state), flush=True)
