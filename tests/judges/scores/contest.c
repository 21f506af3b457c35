// A contest in one program.
//
//   contest solve VARIANT < IN   works for 10 ms of processor time, and prints an answer
//   contest score IN OUT         prints the answer's score, which is 0 if it is wrong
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

static int score(FILE *input, FILE *answer) {
    long seed, claimed, value;
    if (!input || !answer || fscanf(input, "%ld", &seed) != 1 || fscanf(answer, "%ld %ld", &claimed, &value) != 2) return 2;
    printf("Score = %ld\n", claimed == seed ? value : 0);
    return 0;
}

int main(int argc, char **argv) {
    if (argc == 3 && strcmp(argv[1], "solve") == 0) return solve(atol(argv[2]));
    if (argc == 4 && strcmp(argv[1], "score") == 0) return score(fopen(argv[2], "r"), fopen(argv[3], "r"));
    return 2;
}
