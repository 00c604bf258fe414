"""Sums of models under homomorphic encryption (CKKS, Cheon et al. 2017, doi:10.1007/978-3-319-70694-8_15).

`models` turns a weighted model into integers, and their sum into the mean. `cipher` encrypts these integers, and is the
only module that imports TenSEAL. The controller adds the ciphertexts with `metisfl.wire.ckks`.

Values are encrypted in fixed point, and their sums are exact. Trainable floating-point tensors take 32 bytes per value.
The others take 64, for an error of 2 · 10⁻¹⁵ and weighted values up to 9.7 · 10²⁴. Sums never wrap around.

The noise of the ciphertexts adds up. With 1,000 updates, the rounding that removes it has a margin of seven standard
deviations, so about one in 10¹² encrypted numbers is decrypted wrongly. With 500 updates, it is one in 10²³.

The parameters are degree 4096 and one modulus of 60 bits, with symmetric encryption by Microsoft SEAL, which accepts up
to 109 bits for 128-bit security. The controller cannot compare versions, so it does not warn with `ModelUnchanged` if
training changes nothing.
"""
