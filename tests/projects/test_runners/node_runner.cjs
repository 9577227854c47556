const { mock, test } = require("node:test");
const { connect } = require("@dkv/client");

require("./scenarios.cjs")({
  test,
  connect,
  timers: {
    enable: () => mock.timers.enable({ now: Date.now() }),
    skip: (ms) => mock.timers.tick(ms),
    disable: () => mock.timers.reset(),
  },
});
