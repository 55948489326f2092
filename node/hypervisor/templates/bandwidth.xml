{%- if *rate > 0 %}
      <bandwidth>
        <inbound average="{{ rate / 1024 }}"/>
        <outbound average="{{ rate / 1024 }}"/>
      </bandwidth>
{%- endif %}
