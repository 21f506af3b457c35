// A heuristic solver for `kagero batch`: a short round trip through points, by simulated annealing.
//
//   c++ -std=c++23 -O2 -o tsp tsp.cpp
//   ./tsp gen 7 > in.txt      the problem of seed 7
//   ./tsp [STEPS] < in.txt    prints the trip, and its length as the score; lower is better
//   HEAT=30 ./tsp < in.txt    starts at another temperature than 60
//
// It counts steps instead of seconds, so each machine finds the same trip.
#include <algorithm>
#include <cmath>
#include <cstdlib>
#include <iostream>
#include <numeric>
#include <random>
#include <string>
#include <vector>

struct Point {
    double x, y;
};

static void generate(unsigned long seed) {
    std::mt19937 random(seed);
    const unsigned count = 50 + random() % 51;
    std::cout << count << '\n';
    for (unsigned i = 0; i < count; i++) std::cout << random() % 1000 << ' ' << random() % 1000 << '\n';
}

static void solve(const std::vector<Point> &points, long steps) {
    const size_t count = points.size();
    std::vector<size_t> trip(count);
    std::iota(trip.begin(), trip.end(), 0);
    const auto distance = [&](size_t from, size_t to) {
        const Point a = points[trip[from]], b = points[trip[to % count]];
        return std::sqrt((a.x - b.x) * (a.x - b.x) + (a.y - b.y) * (a.y - b.y));
    };
    const double heat = std::getenv("HEAT") ? std::stod(std::getenv("HEAT")) : 60.0;
    std::mt19937 random(1);
    for (long step = 0; step < steps; step++) {
        size_t i = random() % count, j = random() % count;
        if (i == j) continue;
        if (i > j) std::swap(i, j);
        // Walking from i + 1 to j backwards changes only two edges.
        const double growth = distance(i, j) + distance(i + 1, j + 1) - distance(i, i + 1) - distance(j, j + 1);
        const double temperature = heat * (steps - step) / steps;
        if (random() < std::exp(-growth / temperature) * std::mt19937::max())
            std::reverse(trip.begin() + i + 1, trip.begin() + j + 1);
    }
    double length = 0;
    for (size_t i = 0; i < count; i++) {
        length += distance(i, i + 1);
        std::cout << trip[i] << '\n';
    }
    std::cerr << "Score = " << std::lround(length) << '\n';
}

int main(int argc, char **argv) {
    if (argc == 3 && std::string(argv[1]) == "gen") {
        generate(std::stoul(argv[2]));
        return 0;
    }
    size_t count = 0;
    std::cin >> count;
    std::vector<Point> points(count);
    for (Point &point : points) std::cin >> point.x >> point.y;
    if (!std::cin || count < 3) {
        std::cerr << "expected the number of points, at least 3, and then X Y for each\n";
        return 1;
    }
    solve(points, argc > 1 ? std::stol(argv[1]) : 50000);
}
