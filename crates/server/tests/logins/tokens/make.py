"""Makes the key sets and tokens of this folder anew. Needs the package `cryptography`."""

import base64
import hmac
import json
from collections.abc import Callable
from pathlib import Path

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa

HERE = Path(__file__).parent
CLAIMS = {"sub": "alice", "iss": "issuer", "aud": "kafka", "iat": 1, "exp": 5_000_000_000}


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def token(alg: str, kid: str, sign: Callable[[bytes], bytes], **claims: object) -> str:
    parts = [{"alg": alg, "kid": kid}, {**CLAIMS, **claims}]
    signed = ".".join(encode(json.dumps(part).encode()) for part in parts)
    return f"{signed}.{encode(sign(signed.encode()))}"


def new_key(kid: str) -> tuple[Callable[[bytes], bytes], bytes]:
    """Writes the key set `kid`.json. Returns its signer and its public key."""
    key = rsa.generate_private_key(65537, 2048)
    modulus = encode(key.public_key().public_numbers().n.to_bytes(256, "big"))
    public = {"kty": "RSA", "alg": "RS256", "kid": kid, "n": modulus, "e": "AQAB"}
    (HERE / f"{kid}.json").write_text(json.dumps({"keys": [public]}) + "\n")
    form = serialization.PublicFormat.SubjectPublicKeyInfo
    pem = key.public_key().public_bytes(serialization.Encoding.PEM, form)
    return lambda data: key.sign(data, padding.PKCS1v15(), hashes.SHA256()), pem


def main() -> None:
    (old, pem), (new, _) = new_key("old"), new_key("new")
    tokens = {
        "old": token("RS256", "old", old),
        "new": token("RS256", "new", new),
        "other-key": token("RS256", "old", new),
        "unsigned": token("none", "old", lambda _: b""),
        "public-key-as-secret": token("HS256", "old", lambda of: hmac.digest(pem, of, "sha256")),
        "other-issuer": token("RS256", "old", old, iss="other"),
        "other-audience": token("RS256", "old", old, aud="other"),
        "expired": token("RS256", "old", old, exp=2),
    }
    (HERE / "tokens.txt").write_text("".join(f"{name} {text}\n" for name, text in tokens.items()))


if __name__ == "__main__":
    main()
