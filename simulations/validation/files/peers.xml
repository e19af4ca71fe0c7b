<?xml version="1.0"?>
<!DOCTYPE platform SYSTEM "https://simgrid.org/simgrid.dtd">
<platform version="4.1">
  <!-- Latencies from Vivaldi coordinates, and unequal bandwidths in the two directions. -->
  <zone id="internet" routing="Vivaldi">
    <peer id="oak" coordinates="30 -12.5 2" speed="2Gf" bw_in="40MBps" bw_out="15MBps"/>
    <peer id="elm" coordinates="-8 4 0.5" speed="3Gf" bw_in="25MBps" bw_out="30MBps"/>
    <peer id="ash" coordinates="90 70 -6" speed="4Gf" bw_in="60MBps" bw_out="50MBps"/>
  </zone>
</platform>
