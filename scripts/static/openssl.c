// SPDX-License-Identifier: MIT
// Applies only the TLS settings (`ssl_conf`) of the machine's openssl.cnf. The rest selects providers and engines, such
// as that for FIPS. A static program cannot load them, and would be left without any algorithm.
#include <openssl/conf.h>
#include <openssl/crypto.h>
#include <openssl/err.h>
#include <string.h>

static void load_tls_settings(CONF *file) {
    const char *name = NCONF_get_string(file, NULL, "openssl_conf");
    STACK_OF(CONF_VALUE) *modules = name ? NCONF_get_section(file, name) : NULL;
    if (!modules) return;
    // The file frees its values through this list, so the others return to it afterwards.
    STACK_OF(CONF_VALUE) *others = sk_CONF_VALUE_new_null();
    for (int i = sk_CONF_VALUE_num(modules) - 1; i >= 0; i--) {
        if (strcmp(sk_CONF_VALUE_value(modules, i)->name, "ssl_conf") == 0) continue;
        sk_CONF_VALUE_push(others, sk_CONF_VALUE_delete(modules, i));
    }
    CONF_modules_load(file, NULL, CONF_MFLAGS_NO_DSO | CONF_MFLAGS_IGNORE_ERRORS | CONF_MFLAGS_SILENT);
    while (sk_CONF_VALUE_num(others) > 0) sk_CONF_VALUE_push(modules, sk_CONF_VALUE_pop(others));
    sk_CONF_VALUE_free(others);
}

// Runs after the constructor of Sources/CUV/core/tls_memory.c, which has a priority.
__attribute__((constructor)) static void configure(void) {
    OPENSSL_init_crypto(OPENSSL_INIT_NO_LOAD_CONFIG, NULL);
    char *path = CONF_get1_default_config_file();
    CONF *file = NCONF_new(NULL);
    if (path && file && NCONF_load(file, path, NULL) > 0) {
        OPENSSL_load_builtin_modules();
        load_tls_settings(file);
    }
#if OPENSSL_VERSION_PREREQ(3, 4)
    // With `config_diagnostics`, a setting that only the distribution's OpenSSL knows would fail every context.
    OSSL_LIB_CTX_set_conf_diagnostics(NULL, 0);
#endif
    NCONF_free(file);
    OPENSSL_free(path);
    ERR_clear_error();
}
