// One test for each way in which a test can end.
#include <gtest/gtest.h>
#include <unistd.h>

#include <fstream>

TEST(Good, Passes) { std::cout << "[  FAILED  ] Good.Passes (0 ms)\na line without its end"; }
TEST(Bad, Fails) { EXPECT_EQ(1, 2) << "<not> & \x01 equal"; }
TEST(Bad, Crashes) { std::cerr << "last words\n"; abort(); }
TEST(Bad, Exits) { exit(0); }
TEST(Bad, FailsAtExit) { atexit([] { _exit(3); }); }
TEST(Hung, Waits) { pause(); }
TEST(Good, Skips) { GTEST_SKIP(); }
TEST(Good, DISABLED_Fails) { FAIL(); }
TEST(GoodDeathTest, Dies) { EXPECT_DEATH(abort(), ""); }
TEST(Good, Reads) { EXPECT_EQ(std::ifstream("data").get(), 'y'); }

struct BadFixture : testing::Test {
  static void SetUpTestSuite() { FAIL() << "no fixture"; }
};
TEST_F(BadFixture, NeverRuns) {}

struct Numbers : testing::TestWithParam<int> {};
TEST_P(Numbers, AreSmall) { EXPECT_LT(GetParam(), 29); }
INSTANTIATE_TEST_SUITE_P(Many, Numbers, testing::Range(0, 30));

struct Everything : testing::Environment {
  void SetUp() override { if (std::ifstream("skip")) GTEST_SKIP(); }
};

int main(int count, char **words) {
  testing::InitGoogleTest(&count, words);
  testing::AddGlobalTestEnvironment(new Everything);
  auto &listeners = testing::UnitTest::GetInstance()->listeners();
  if (std::ifstream("silent")) delete listeners.Release(listeners.default_result_printer());
  return RUN_ALL_TESTS();
}
