// Stands in for compilers, ar and ranlib in `tests/extended/real --parts ideal`: a cache that costs nothing but its start.
//
// It reads no input. It links the outputs of a call from the finished build in $FINISHED, which was at $PROJECT.
// Other calls go to the tool of the same name in $TOOLS, with a message if there is a finished build.

#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

// Returns false if the finished build has no such file.
static bool restore(const char *output) {
    char absolute[2 * PATH_MAX], finished[4 * PATH_MAX];
    const char *project = getenv("PROJECT");
    snprintf(absolute, sizeof absolute, "%s/%s", output[0] == '/' ? "" : getcwd(NULL, 0), output + (output[0] == '/'));
    if (!getenv("FINISHED") || strncmp(absolute, project, strlen(project)) != 0) return false;
    snprintf(finished, sizeof finished, "%s%s", getenv("FINISHED"), absolute + strlen(project));
    unlink(output);
    return link(finished, output) == 0 && utimensat(AT_FDCWD, output, NULL, 0) == 0;
}

int main(int count, char **words) {
    const char *tool = basename(words[0]), *output = NULL, *dependencies = NULL;
    bool compiles = false;
    for (int i = 1; i + 1 < count; i++) {
        compiles |= strcmp(words[i], "-c") == 0;
        if (strcmp(words[i], "-o") == 0) output = words[i + 1];
        if (strcmp(words[i], "-MF") == 0) dependencies = words[i + 1];
    }
    if (compiles && !output) {
        char *object = strdup(basename(words[count - 1])), *suffix = strrchr(object, '.');
        if (suffix && suffix[1]) output = object, strcpy(suffix, ".o");
    }
    if (strcmp(tool, "ranlib") == 0 && count > 1) output = words[count - 1];
    if (strcmp(tool, "ar") == 0 && count > 3 && strpbrk(words[1], "rq")) output = words[2];
    if (output && restore(output)) {
        // automake renames these files, and ninja removes them.
        if (dependencies && !restore(dependencies)) creat(dependencies, 0666);
        return 0;
    }
    if (getenv("FINISHED")) fprintf(stderr, "ideal: running %s for %s\n", tool, words[count - 1]);
    char real[PATH_MAX];
    snprintf(real, sizeof real, "%s/%s", getenv("TOOLS"), tool);
    words[0] = real;
    execv(real, words);
    perror(real);
    return 127;
}
