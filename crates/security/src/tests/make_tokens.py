"""Writes keys.json and tokens.json beside itself, with new keys. Needs PyJWT and cryptography."""

import json
from pathlib import Path
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

CLAIMS = {"sub": "alice", "iss": "idp", "aud": ["other", "kafka"], "iat": 1, "exp": 4_900_000_000}
KEYS: list[tuple[str, Any, list[str]]] = [
    ("rsa", rsa.generate_private_key(65537, 2048), ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"]),
    ("p256", ec.generate_private_key(ec.SECP256R1()), ["ES256"]),
    ("p384", ec.generate_private_key(ec.SECP384R1()), ["ES384"]),
    ("p521", ec.generate_private_key(ec.SECP521R1()), ["ES512"]),
    ("ed", ed25519.Ed25519PrivateKey.generate(), ["EdDSA"]),
]

keys: list[dict[str, Any]] = []
tokens: dict[str, str] = {}
for key_id, key, algorithms in KEYS:
    public = jwt.get_algorithm_by_name(algorithms[0]).to_jwk(key.public_key())
    keys.append({**json.loads(public), "kid": key_id})
    tokens |= {name: jwt.encode(CLAIMS, key, name, {"kid": key_id}) for name in algorithms}
Path(__file__).with_name("keys.json").write_text(json.dumps({"keys": keys}, indent=1) + "\n")
Path(__file__).with_name("tokens.json").write_text(json.dumps(tokens, indent=1) + "\n")
