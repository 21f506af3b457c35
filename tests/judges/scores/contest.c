// A contest in one program.
//
//   contest solve VARIANT < IN       works for 10 ms of processor time, and prints an answer
//   contest score IN OUT MARK        prints the answer's score, which is MARK if it is wrong
//   contest test VARIANT MARK CLAIM < IN
//                                    an interactive tester: starts the solver, copies its lines to standard output, and
//                                    prints the score on standard error. In every third case, the solver adds the line CLAIM
//
// Each variant has other scores, other wrong answers, and other cases in which it crashes. Some are wrong in all.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

static int solve(long variant) {
    long seed, size;
    if (scanf("%ld %ld", &seed, &size) != 2) return 2;
    for (clock_t began = clock(); clock() - began < CLOCKS_PER_SEC / 100;) {
        for (volatile int step = 0; step < 10000; step++) {}
    }
    srandom(seed * 10 + variant + 1);
    if (random() % 50 < variant) return 1;
    const int is_wrong = seed % 67 == 0 || random() % 20 < variant;
    printf("%ld %ld\n", is_wrong ? -1 : seed, size * (100 + 5 * variant + random() % 30));
    return 0;
}

static int score(FILE *input, FILE *answer, long mark) {
    long seed, claimed, value;
    if (!input || !answer || fscanf(input, "%ld", &seed) != 1 || fscanf(answer, "%ld %ld", &claimed, &value) != 2) return 2;
    printf("Score = %ld\n", claimed == seed ? value : mark);
    return 0;
}

static int test(long variant, long mark, const char *claim) {
    long seed, size, claimed, value;
    char line[200];
    if (scanf("%ld %ld", &seed, &size) != 2) return 2;
    snprintf(line, sizeof line, "echo %ld %ld | ./contest solve %ld && %s '%s'", seed, size, variant,
             seed % 3 == 0 ? "echo" : "true", claim);
    FILE *const solver = popen(line, "r");
    if (!solver || fscanf(solver, "%ld %ld", &claimed, &value) != 2) return 1;
    printf("%ld %ld", claimed, value);
    while (fgets(line, sizeof line, solver)) fputs(line, stdout);
    fprintf(stderr, "Score = %ld\n", claimed == seed ? value : mark);
    return pclose(solver) != 0;
}

int main(int argc, char **argv) {
    if (argc == 3 && strcmp(argv[1], "solve") == 0) return solve(atol(argv[2]));
    if (argc == 5 && strcmp(argv[1], "score") == 0) return score(fopen(argv[2], "r"), fopen(argv[3], "r"), atol(argv[4]));
    if (argc == 5 && strcmp(argv[1], "test") == 0) return test(atol(argv[2]), atol(argv[3]), argv[4]);
    return 2;
}
