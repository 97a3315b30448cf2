// SPDX-License-Identifier: MIT
// The text files that the program contains: the dashboard, the inspector and openapi.json. Any thread.
#ifndef CPAGES_H
#define CPAGES_H

/// Returns the content of a file, by its path below Sources; NULL if the program does not contain it.
const char *cpages_find(const char *path);

#endif
