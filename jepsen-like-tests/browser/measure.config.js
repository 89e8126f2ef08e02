// Runs the measurements in place of the tests: scripts/console --config measure.config.js

import config from './playwright.config.js';

export default { ...config, workers: 1, testMatch: '*.measure.js' };
