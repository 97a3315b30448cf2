// SPDX-License-Identifier: MIT
// The cryptography of an ACME client: P-256 keys, ES256 signatures, certificate signing requests (CSR), and the fields
// of a certificate. Keys are PEM text, so that they can be stored. Any thread.
#ifndef CUV_CERTIFICATE_H
#define CUV_CERTIFICATE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    CUV_KEY_TEXT_SIZE = 512,           ///< Enough for a key in PEM form.
    CUV_COORDINATE_SIZE = 32,          ///< The length of a coordinate, and of half a signature.
    CUV_CERTIFICATE_ID_SIZE = 64,      ///< Enough for each part of a certificate's id.
    CUV_CERTIFICATE_REQUEST_SIZE = 8192
};

/// Makes a random key and writes it to `out`, which has room for CUV_KEY_TEXT_SIZE bytes. Returns its length, or 0 if
/// OpenSSL fails. Any thread.
size_t cuv_key_new(char *out);

/// Writes the two coordinates of the public key, big endian, one after the other. Returns false if the text is not a
/// key on P-256. Any thread.
bool cuv_key_public_point(const char *pem, size_t count, uint8_t out[2 * CUV_COORDINATE_SIZE]);

/// Writes the ES256 signature of `text` (RFC 7518 3.4). Returns false if `pem` is not a P-256 key. Any thread.
bool cuv_key_sign(
    const char *pem, size_t count, const uint8_t *text, size_t text_count, uint8_t out[2 * CUV_COORDINATE_SIZE]);

/// Writes a certificate signing request (PKCS #10) in DER form to `out`, which has room for
/// CUV_CERTIFICATE_REQUEST_SIZE bytes. `names` are host names, such as "DNS:example.com,DNS:*.example.com". Returns its
/// length, or 0 if it does not fit or an argument is invalid. Any thread.
size_t cuv_create_csr(const char *pem, size_t count, const char *names, uint8_t *out);

/// Writes a self-signed server certificate in PEM form to `out`, which has room for CUV_CERTIFICATE_REQUEST_SIZE bytes.
/// `names` are its alternative names, such as "IP:192.0.2.1". Returns its length, or 0 if an argument is invalid. Any
/// thread.
size_t cuv_create_certificate(const char *pem, size_t count, const char *subject, const char *names, uint8_t *out);

/// The validity period and the identifier of a certificate.
typedef struct cuv_certificate_info {
    int64_t start, end;   ///< In seconds since 1970.
    /// The Authority Key Identifier and the serial number, as in RFC 9773 4.1. The first is empty if the certificate
    /// lacks it.
    uint8_t authority[CUV_CERTIFICATE_ID_SIZE], serial[CUV_CERTIFICATE_ID_SIZE];
    size_t authority_count, serial_count;
} cuv_certificate_info;

/// Reads the first certificate of a text in PEM form. Returns false if there is none, or if the key does not belong to
/// it. Any thread.
bool cuv_certificate_read(const char *pem, size_t count, const char *key, size_t key_count, cuv_certificate_info *out);

#endif
