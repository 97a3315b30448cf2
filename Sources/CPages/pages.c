// SPDX-License-Identifier: MIT
// The assembler copies the files into one table: a path, its content, the next path and so on, each with a final NUL.
// SwiftPM's embedInCode would write a literal for each byte, which is slow to compile.
#include "CPages.h"

#include <string.h>

#define EACH_FILE(X) \
    X("PikoRuntime/Web/icon.svg") \
    X("PikoRuntime/Web/pages.css") \
    X("PikoDiagnostics/Web/dashboard.html") \
    X("PikoDiagnostics/Web/dashboard.css") \
    X("PikoDiagnostics/Web/cluster.js") \
    X("PikoDiagnostics/Web/dashboard.js") \
    X("PikoDiagnostics/Web/details.js") \
    X("PikoDiagnostics/Web/elements.js") \
    X("PikoDiagnostics/Web/lists.js") \
    X("PikoDiagnostics/Web/overview.js") \
    X("PikoDiagnostics/Web/revocations.js") \
    X("PikoDiagnostics/Web/sessions.js") \
    X("PikoDiagnostics/Web/warnings.js") \
    X("PikoTenants/openapi.json") \
    X("PikoInspector/Web/agent.js") \
    X("PikoInspector/Web/bodies.js") \
    X("PikoInspector/Web/compare.js") \
    X("PikoInspector/Web/copies.js") \
    X("PikoInspector/Web/difference.js") \
    X("PikoInspector/Web/edit.js") \
    X("PikoInspector/Web/exchange.js") \
    X("PikoInspector/Web/inspector.css") \
    X("PikoInspector/Web/inspector.html") \
    X("PikoInspector/Web/inspector.js") \
    X("PikoInspector/Web/json.js") \
    X("PikoInspector/Web/messages.js") \
    X("PikoInspector/Web/secrets.js") \
    X("PikoInspector/Web/signatures.js") \
    X("PikoInspector/Web/text.js")

// Unlike .incbin, __has_include makes the build depend on a file, so a changed page is embedded again.
#define EXISTS(path) __has_include(path) &&
#if !(EACH_FILE(EXISTS) 1)
#error "a file of EACH_FILE is missing"
#endif

// .text is the one read-only section that has the same name in ELF and Mach-O.
#define EMBED(path) ".asciz \"" path "\"\n.incbin \"" path "\"\n.byte 0\n"
__asm__(".text\ncpages_table:\n" EACH_FILE(EMBED) ".byte 0\n.balign 16\n");
extern const char table[] __asm__("cpages_table") __attribute__((visibility("hidden")));

const char *cpages_find(const char *path) {
    for (const char *name = table; *name;) {
        const char *content = name + strlen(name) + 1;
        if (strcmp(name, path) == 0) return content;
        name = content + strlen(content) + 1;
    }
    return NULL;
}
