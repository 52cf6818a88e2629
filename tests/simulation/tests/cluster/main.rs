//! A few seeds of each mode of the simulator, and the seeds that once failed.

mod correlated;
mod operator;
mod regressions;
mod seeds;
mod smoke;
