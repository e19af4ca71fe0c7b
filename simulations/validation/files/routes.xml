<?xml version="1.0"?>
<!DOCTYPE platform SYSTEM "https://simgrid.org/simgrid.dtd">
<platform version="4.1">
  <!-- Explicit routes: split, shared and fat links, unequal ways, a link crossed twice, no latency. -->
  <zone id="lab" routing="Full">
    <host id="oak" speed="2Gf" core="2"/>
    <host id="elm" speed="3Gf,1500Mf" pstate="1" core="2"/>
    <host id="ash" speed="4gigaflops" core="2" speed_file="load.txt"/>
    <host id="fir" speed="1e9f" core="2"/>
    <link id="split" bandwidth="400Mbps" latency="2ms" sharing_policy="SPLITDUPLEX"/>
    <link id="bus" bandwidth="30MiBps" latency="300us"/>
    <link id="pipe" bandwidth="12MBps" latency="1ms" sharing_policy="FATPIPE"/>
    <link id="tube" bandwidth="15MBps" latency="1ms" sharing_policy="FATPIPE"/>
    <link id="far" bandwidth="1GBps" latency="0.09s"/>
    <link id="near" bandwidth="20000kBps" latency="0s"/>
    <route src="oak" dst="elm"><link_ctn id="split" direction="UP"/><link_ctn id="bus"/></route>
    <route src="oak" dst="ash"><link_ctn id="split" direction="UP"/><link_ctn id="pipe"/></route>
    <route src="oak" dst="fir" symmetrical="NO"><link_ctn id="far"/></route>
    <route src="fir" dst="oak" symmetrical="NO"><link_ctn id="bus"/><link_ctn id="near"/></route>
    <route src="elm" dst="ash"><link_ctn id="bus"/><link_ctn id="far"/><link_ctn id="bus"/></route>
    <route src="elm" dst="fir"><link_ctn id="tube"/></route>
    <route src="ash" dst="fir"><link_ctn id="near"/></route>
  </zone>
</platform>
