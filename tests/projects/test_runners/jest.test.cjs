const { connect } = require("@dkv/client");

require("./scenarios.cjs")({
  test,
  connect,
  timers: {
    enable: () => jest.useFakeTimers(),
    skip: (ms) => jest.advanceTimersByTimeAsync(ms),
    disable: () => jest.useRealTimers(),
  },
});
