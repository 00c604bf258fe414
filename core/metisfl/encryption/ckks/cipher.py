"""Encrypts integers with TenSEAL, so that sums of their ciphertexts decrypt to exact sums.

CKKS returns each value with some noise, and that noise together with the ciphertext reveals the key (Li and Micciancio
2021, doi:10.1007/978-3-030-77870-5_23). So integers are scaled far above the noise, and rounded after decryption.

This module uses TenSEAL's binding of Microsoft SEAL, because its tensors leave the imaginary half of each ciphertext
empty. SEAL draws fresh random numbers for each encryption from the operating system. The binding saves and loads
objects only by file name.

The binding is imported without the package `tenseal`. That package loads its own copy of the C++ protobuf library,
which aborts the process if another package, such as grpcio-tools, has loaded a different version.
"""

import struct
from compression import zstd
from pathlib import Path

import _sealapi_cpp as sealapi
import numpy as np
from numpy.typing import NDArray

from metisfl.encryption.keys import ModelKey
from metisfl.host.memory_files import memory_path
from metisfl.wire.ckks import DEGREE, MODULUS, RECORD_BYTES, RECORD_WORDS, Words

_SCALE = 2.0**16
"""The factor that lifts digits above the noise. The noise of one ciphertext has a standard deviation of 146. For a sum
of MAX_SUMMANDS, half this scale is seven standard deviations."""

_HEADER = struct.Struct("<5sBxxQ")
"""What SEAL writes before each object: its signature and version, the compression, and the size."""

_UNCOMPRESSED = 0
_ZSTD = 2


class Cipher:
    """Encrypts and decrypts one record at a time, because TenSEAL holds Python's global lock during a call. Both can
    raise OSError."""

    def __init__(self, key: ModelKey) -> None:
        """Set up SEAL with the secret key that is derived from the model key."""
        parameters = sealapi.EncryptionParameters(sealapi.SCHEME_TYPE.CKKS)
        parameters.set_poly_modulus_degree(DEGREE)
        parameters.set_coeff_modulus([sealapi.Modulus(MODULUS)])
        self._context = sealapi.SEALContext(parameters, False, sealapi.SEC_LEVEL_TYPE.TC128)
        self._encoder = sealapi.CKKSEncoder(self._context)

        secret = sealapi.SecretKey()
        with memory_path() as file:
            # A secret key is serialised as the plaintext of its polynomial.
            self._plaintext_of(_slots_of(secret_polynomial(key)), scale=1.0).save(str(file))
            secret.load(self._context, str(file))
            self._encryptor = sealapi.Encryptor(self._context, secret)
            self._decryptor = sealapi.Decryptor(self._context, secret)
            signature, content = self._encrypt_record(np.zeros(DEGREE), file)

        # Records only hold residues. The rest of the serialisation is taken from the ciphertext of zeros.
        header = _HEADER.pack(signature, _UNCOMPRESSED, _HEADER.size + len(content))
        self._preamble = header + content[:-RECORD_BYTES]
        """What precedes the residues in the serialisation of every ciphertext."""

    def encrypt(self, digits: NDArray[np.float64], into: Words) -> None:
        """Write one record for every DEGREE `digits`, which are whole numbers up to 2³² in magnitude. Scaled, the sum
        of MAX_SUMMANDS of them stays below half the modulus."""
        with memory_path() as file:
            for values, record in zip(digits.reshape(-1, DEGREE), into.reshape(-1, RECORD_WORDS), strict=True):
                _, content = self._encrypt_record(values, file)
                record[:] = np.frombuffer(content, "<u8", offset=len(content) - RECORD_BYTES)

    def decrypt(self, words: Words) -> NDArray[np.float64]:
        """Decrypt records to their sums of digits.

        All residues must be below the modulus. With another key, or after any other damage, a record gives random
        numbers around 2⁴⁷.
        """
        records = words.reshape(-1, RECORD_WORDS)
        slots = np.empty((len(records), DEGREE // 2), np.complex128)
        ciphertext = sealapi.Ciphertext()
        plaintext = sealapi.Plaintext()
        with memory_path() as file:
            for values, record in zip(slots, records, strict=True):
                file.write_bytes(self._preamble + record.tobytes())
                ciphertext.load(self._context, str(file))
                self._decryptor.decrypt(ciphertext, plaintext)
                values[:] = self._encoder.decode_complex(plaintext)

        # Each slot holds two digits, as its real and its imaginary part.
        digits = slots.view(np.float64).reshape(-1)
        np.rint(digits, out=digits)
        digits += 0.0  # The sign of a zero would be that of its noise.
        return digits

    def _encrypt_record(self, digits: NDArray[np.float64], file: Path) -> tuple[bytes, bytes]:
        """Encrypt one record's digits, and return SEAL's signature and the serialised ciphertext without its header.

        The serialised ciphertext ends with the residues.
        """
        ciphertext = sealapi.Ciphertext()
        self._encryptor.encrypt_symmetric(self._plaintext_of(digits.view(np.complex128), _SCALE), ciphertext)
        ciphertext.save(str(file))

        saved = file.read_bytes()
        signature, compression, _ = _HEADER.unpack_from(saved)
        content = saved[_HEADER.size :]
        if compression == _ZSTD:
            content = zstd.decompress(content)
        return signature, content

    def _plaintext_of(self, slots: NDArray[np.complex128], scale: float) -> sealapi.Plaintext:
        plaintext = sealapi.Plaintext()
        self._encoder.encode(slots.tolist(), scale, plaintext)
        return plaintext


def secret_polynomial(key: ModelKey) -> list[int]:
    """Derive the CKKS secret key from the model key: DEGREE coefficients, uniform in −1, 0 and 1, as in SEAL's own
    keys.

    SEAL's key generator accepts a seed, but its result then depends on the C++ library of the platform.
    """
    # Without 255, each remainder is equally likely. Too few bytes are left with a probability below 2⁻¹⁰⁰⁰.
    random_bytes = key.derive("CKKS secret polynomial", DEGREE + 1024)
    coefficients = [byte % 3 - 1 for byte in random_bytes if byte != 255]
    return coefficients[:DEGREE]


def _slots_of(polynomial: list[int]) -> NDArray[np.complex128]:
    """The values that SEAL encodes as this polynomial: those at ζ, ζ³, ζ⁹ and so on, for ζ = exp(πi / DEGREE)."""
    at_all_powers = np.fft.ifft(polynomial, 2 * DEGREE, norm="forward")
    slot_exponents = [pow(3, slot, 2 * DEGREE) for slot in range(DEGREE // 2)]
    return at_all_powers[slot_exponents]
