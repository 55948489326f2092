<disk type="{{ kind.0 }}" device="disk">
      <driver name="qemu" type="{{ format }}" cache="{{ cache }}" discard="unmap" detect_zeroes="unmap"/>
      <source {{ kind.1 }}="{{ path }}"/>
      <target dev="{{ target }}" bus="{{ bus }}"/>
      {%- if let Some(serial) = serial %}
      <serial>{{ serial }}</serial>
      {%- endif %}
      {%- if let Some((controller, unit)) = address %}
      <address type="drive" controller="{{ controller }}" bus="0" target="0" unit="{{ unit }}"/>
      {%- endif %}
    </disk>
