//! Tests of the kubelet's planner and pullers. They form one program, to link once.

mod pulls;
mod scripts;
