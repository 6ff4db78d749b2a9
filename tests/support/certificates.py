"""Certificates for listeners and clients on loopback."""
from pathlib import Path

from processes import output_of


def make_certificate(folder: Path, name: str, subject: str) -> tuple[Path, Path]:
    """The files of a self-signed certificate, and of its key with the certificate."""
    certificate, key = folder / f"{name}.pem", folder / f"{name}-key.pem"
    output_of("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", subject,
              "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate)
    key.write_text(key.read_text() + certificate.read_text())
    return certificate, key
