<network xmlns:dnsmasq='http://libvirt.org/schemas/network/dnsmasq/1.0'>
  <name>guests</name>
  <forward mode='open'/>
  <bridge name='guests0' stp='off' delay='0'/>
  <ip address='10.77.1.1' prefix='24'>
    <dhcp>
      <range start='10.77.1.2' end='10.77.1.254'/>
      <host mac='52:54:00:00:00:01' name='guest-1' ip='10.77.1.10'/>
    </dhcp>
  </ip>
  <dnsmasq:options>
    <dnsmasq:option value='dhcp-option=121,0.0.0.0/0,10.77.1.1,169.254.169.254/32,10.77.1.1'/>
  </dnsmasq:options>
</network>
